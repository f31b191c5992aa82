package simulation_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/claimonce/claimonce/queue"
)

// groupsInAll is few, so that much waits behind what has trouble.
const groupsInAll = 3

func groupOf(key string) string {
	n, _ := strconv.Atoi(strings.TrimPrefix(key, "op-"))
	return fmt.Sprint("group-", n%groupsInAll)
}

// fifo is what is known of a FIFO queue's order beside claimonce.
type fifo struct {
	s *simulation

	mu   sync.Mutex
	sent map[string][]order // by group, as the queue got them; each once
	dead map[order]int      // how many payments there were when it became a dead letter
}

// send lets a message through, and notes its place.
func (f *fifo) send(r *http.Request, body []byte) (*http.Response, error) {
	f.mu.Lock() // what arrives together gets its place and its note in one order
	defer f.mu.Unlock()
	res, err := f.s.server.Client().Do(r)
	if err != nil || res.StatusCode != http.StatusOK {
		return res, err
	}
	var in struct {
		QueueUrl, MessageBody, MessageGroupId string //nolint:revive // as SQS writes them
		MessageAttributes                     map[string]struct{ StringValue string }
	}
	if err := json.Unmarshal(body, &in); err != nil {
		return nil, err
	}
	o := orderOf(in.MessageAttributes[queue.DefaultKeyAttribute].StringValue, in.MessageBody)
	_, dead := f.dead[o]
	all := f.sent[in.MessageGroupId]
	switch {
	case strings.HasSuffix(in.QueueUrl, "/"+workQueue+fifoSuffix):
		if !slices.Contains(all, o) {
			f.sent[in.MessageGroupId] = append(all, o)
		}
	case !dead:
		f.dead[o] = len(f.s.provider.Ledger())
	}
	return res, nil
}

// verify asks of each effect whether all that was sent before it in its group had taken effect by then, or was out of
// the way as a dead letter.
func (f *fifo) verify() {
	f.mu.Lock()
	defer f.mu.Unlock()
	paid := map[order]int{} // its place in the provider's books
	for i, r := range slices.Backward(f.s.provider.Ledger()) {
		n, _ := strconv.Atoi(r.Amount.String())
		paid[order{r.Operation, n, strings.TrimPrefix(r.Reference, r.Operation+" ")}] = i
	}
	for group, all := range f.sent {
		for i, o := range all {
			at, ok := paid[o]
			for _, ahead := range all[:i] {
				first, done := paid[ahead]
				out, dead := f.dead[ahead]
				inTime := done && first < at || dead && out <= at
				if ok && !inTime {
					f.s.complain(o.key,
						"took effect before %s, which was sent before it in %s and was no dead letter by then",
						ahead.key, group)
					f.s.complain(ahead.key, "was overtaken by %s", o.key) // its history is needed too
				}
			}
		}
	}
}
