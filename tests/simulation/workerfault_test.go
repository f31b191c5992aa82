package simulation_test

import (
	"context"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

// A workerFault affects a single process, while the others can still reach the provider and the store.
type workerFault string

const (
	noProvider       workerFault = "no route to the provider"
	noStore          workerFault = "no route to the store"
	slowCalls        workerFault = "slow calls"
	wrongAPIKey      workerFault = "a wrong API key"
	wrongCredentials workerFault = "wrong AWS credentials"
)

func pickFault(c chances) workerFault {
	return pick(c, noProvider, noStore, slowCalls, wrongAPIKey, wrongCredentials)
}

func (f workerFault) hitsStore() bool    { return f == noStore || f == wrongCredentials }
func (f workerFault) hitsProvider() bool { return f == noProvider || f == wrongAPIKey }

// breakSomeWorker occasionally injects a fault into one worker. The fault may last for the rest of the chaos run.
func (s *simulation) breakSomeWorker(fleet []*process) {
	c := s.dice.about("the faults of single workers")
	if !c.one(4) {
		return
	}
	p, fault, lasts := pick(c, fleet...), pickFault(c), c.upTo(chaosDuration)
	s.note(p.name, "", "has %s for %v", fault, lasts)
	s.count(tally{faults: 1})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = fault
	p.faultEnds = time.Now().Add(lasts)
}

func (p *process) has(f workerFault) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fault == f && p.chaosActive.Load() && time.Now().Before(p.faultEnds)
}

// injectFaults applies the process's own fault to a call, followed by the random network faults that affect all
// processes.
func (l link) injectFaults(ctx context.Context, r *http.Request, body []byte) (*http.Response, error) {
	target := r.Header.Get("X-Amz-Target")
	toProvider, toStore := target == "", strings.HasPrefix(target, "DynamoDB")
	switch p := l.p; {
	case toProvider && p.has(noProvider), toStore && p.has(noStore):
		_ = workertest.SleepContext(ctx, 3*time.Second) // The call fails either way.
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errReset}
	case toProvider && p.has(wrongAPIKey):
		return errorResponse(r, http.StatusUnauthorized, "Unauthorized"), nil
	case !toProvider && p.has(wrongCredentials):
		return errorResponse(r, http.StatusBadRequest, "UnrecognizedClientException"), nil
	case p.has(slowCalls):
		if err := workertest.SleepContext(ctx, p.dice.about("slow calls of "+p.name).upTo(clientTimeout)); err != nil {
			return nil, err
		}
	}
	return l.injectNetworkFault(ctx, r, body)
}
