package e2e_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A worker died after its payment, and the message is gone. So only a worker of the same source may ask the bank.
// Another list of topics is the same source. Another first topic is not, even in the same group: it may pay elsewhere.
func TestChangedListOfTopicsOrphansNoRecord(t *testing.T) {
	for name, c := range map[string]struct {
		before, after []string
		resolved      bool
	}{
		"a topic is added":    {[]string{"work"}, []string{"work", "another"}, true},
		"a topic is removed":  {[]string{"work", "another"}, []string{"work"}, true},
		"another first topic": {[]string{"work"}, []string{"another"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			onTopic(t, func(t *testing.T, r *rig, k *topic) {
				if err := k.CreateTopic("another", 1, nil); err != nil {
					t.Fatal(err)
				}
				b := newBank()
				r.Config.Recovery, r.Handle = b.lookUp(maxLatency), b.pay
				r.Config.Reconciling.ScanEvery = 5 * time.Minute
				records := memory.New() // The rig's own store cannot be scanned.
				r.Open = func() (queue.Source, store.Store) { return r.Source, records }
				r.Source = k.reading(c.before)
				_, _ = b.payThen(t.Context(), r.claimed("paid"), func() error { return errPlain })
				if err := r.Source.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
				r.Source = k.reading(c.after)
				w := r.Start()
				elapse(15 * time.Minute)
				w.Stop()
				if asked := b.questions("paid") > 0; asked != c.resolved {
					t.Errorf("the bank was asked: got %t, want %t", asked, c.resolved)
				}
				if rec, err := records.Load(t.Context(), keyOf("paid")); rec.HalfDone() != c.resolved {
					t.Errorf("its step is finished: got %t (%v), want %t", rec.HalfDone(), err, c.resolved)
				}
			})
		})
	}
}

func (k *topic) reading(topics []string) *kafka.Source {
	cfg := k.cfg
	cfg.MoreTopics = topics[1:]
	return kafka.Topic(topics[0], cfg)
}
