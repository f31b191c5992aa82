package worker

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/queue"
)

func TestPrefetchCoversTheTimeOfTwoCalls(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		work, ack time.Duration
		group     string
		end       queue.Disposition
		want      int
	}{
		"slow handler":  {time.Second, 10 * ms, "", queue.Acked, 0},
		"quick handler": {30 * ms, 10 * ms, "", queue.Acked, 10},
		"slow broker":   {ms, time.Second, "", queue.Acked, 32},
		"ack in memory": {ms / 100, ms / 100, "", queue.Acked, 0},
		"failures":      {30 * ms, 10 * ms, "", queue.Nacked, 0},
		"groups":        {30 * ms, 10 * ms, "g", queue.Acked, 0},
	} {
		d := &Delivery{Message: &queue.Message{Group: c.group}, decidedAt: time.Time{}.Add(c.work)}
		d.end.Disposition = c.end
		p := prefetch{messages: 32}
		for i := range 100 {
			if p.settled(d, d.decidedAt.Add(c.ack), 16); p.messages != max(c.want, 31-i) {
				t.Fatalf("%s: got %d after message %d, want single steps down to %d", name, p.messages, i, c.want)
			}
		}
	}
}
