package engine

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/store"
)

// AnnounceRelay says which operations a relay serves while it works. relay identifies it. Nil withdraws the relay.
func (l *Ledger) AnnounceRelay(relay any, operations []string) {
	if operations == nil {
		l.relays.Delete(relay)
	} else {
		l.relays.Store(relay, operations)
	}
}

// relayed reports whether a running relay will find the key's unsent messages.
func (l *Ledger) relayed(key store.Key) bool {
	for _, v := range l.relays.Range {
		if operations, _ := v.([]string); slices.Contains(operations, key.Operation) {
			return true
		}
	}
	return false
}

type acceptedKey struct{}

// WithAccepted makes [Ledger.Dispatch] skip the messages whose ids are in accepted, and add those that the Sender
// accepts. A relay uses it for its retries. accepted may be nil.
func WithAccepted(ctx context.Context, accepted *sync.Map) context.Context {
	return context.WithValue(ctx, acceptedKey{}, accepted)
}

// sendRest passes each message to the Sender alone, to learn which are accepted, and skips those in later tries.
// Otherwise one broken destination would flood the others. Groups go in parallel, and each stops at its first failure.
func (l *Ledger) sendRest(ctx context.Context, d store.Dispatch, accepted *sync.Map) error {
	groups := map[[3]string][]int{}
	for i, o := range d.Messages {
		if _, done := accepted.Load(o.ID); !done {
			name := [3]string{o.To, o.Group}
			if o.Group == "" {
				name = [3]string{o.To, o.Key, o.Operation}
			}
			groups[name] = append(groups[name], i)
		}
	}
	errs := make([]error, len(d.Messages))
	var tasks sync.WaitGroup
	for _, group := range groups {
		tasks.Go(func() {
			for _, i := range group {
				one := d
				one.Messages = d.Messages[i : i+1 : i+1]
				if errs[i] = l.send(ctx, one); errs[i] != nil {
					return
				}
				accepted.Store(d.Messages[i].ID, true)
			}
		})
	}
	tasks.Wait()
	return cmp.Or(errs...)
}
