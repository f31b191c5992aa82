package reconcile_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
)

// sendingProcess returns a process whose broker accepts every message, but never responds for the destination "silent".
func (f *fleet) sendingProcess() (p *process, sent *atomic.Int64) {
	p, sent = f.process(), new(atomic.Int64)
	p.sender = outbox.SendFunc(func(ctx context.Context, batch store.OutboxBatch) error {
		if batch.Messages[0].To == "silent" {
			<-ctx.Done()
			return ctx.Err()
		}
		sent.Add(1)
		return nil
	})
	return p, sent
}

// invokeFor simulates one invocation of a scheduled function with a timeout of d.
func (p *process) invokeFor(d time.Duration) {
	p.f.t.Helper()
	ctx, cancel := context.WithTimeout(p.f.t.Context(), d)
	defer cancel()
	if err := p.group.RunOnce(ctx); err != nil {
		p.f.t.Fatal(err)
	}
}

func withUnlistedMessage(rec *store.Record) {
	withUnsentMessage(rec)
	rec.Outbox.Indexed = false
	rec.Attention.At = time.Time{}
}

func withOlderSilentMessage(rec *store.Record) {
	withUnsentMessage(rec)
	rec.Attention.At = rec.Attention.At.Add(-time.Hour)
	rec.Result.OutboxMessages[0].To = "silent"
}

func TestListedMessagesAreResentWithoutAScan(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "own", 3, withUnsentMessage)
		f.put("b", "foreign", 1, withUnsentMessage)
		p, sent := f.sendingProcess()
		p.cfg.ScanInterval = reconcile.NeverScan
		p.serving("a").start()
		time.Sleep(time.Minute)
		if told := p.events.countOf(reconcile.KindSent); sent.Load() != 3 || told != 3 {
			t.Errorf("sent %d messages and reported %d, want only the 3 from operation a", sent.Load(), told)
		}
	})
}

func TestUnresponsiveDestinationDoesNotBlockShortInvocation(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "stuck", 100, withOlderSilentMessage)
		f.put("a", "healthy", 20, withUnsentMessage)
		p, sent := f.sendingProcess()
		p.cfg.ScanInterval = reconcile.NeverScan
		p.serving("a").invokeFor(10 * time.Second)
		if failed := p.events.countOf(reconcile.KindNotSent); sent.Load() != 20 || failed == 0 {
			t.Errorf("sent %d and reported %d failures, want 20 and at least 1", sent.Load(), failed)
		}
	})
}

func TestShortInvocationRecordsSentMessages(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "half", 1, func(rec *store.Record) {
			withUnlistedMessage(rec)
			rec.Outbox.Count = 2
			rec.Result.OutboxMessages = append(rec.Result.OutboxMessages,
				store.OutboxMessage{To: "silent", ID: "n", Key: "n"})
		})
		for i, want := range []int64{1, 0} {
			p, sent := f.sendingProcess()
			p.serving("a").invokeFor(20 * time.Second)
			if failed := p.events.countOf(reconcile.KindNotSent); sent.Load() != want || failed != 1 {
				t.Errorf("invocation %d sent %d and reported %d failures, want %d and 1", i, sent.Load(), failed, want)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestUnresponsiveDestinationDoesNotDelayLookups(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "stuck", 100, withOlderSilentMessage)
		p, _ := f.sendingProcess()
		p.cfg.LookupTimeout = time.Hour
		p.serving("a").start()
		time.Sleep(30 * time.Minute)
		f.put("a", "unknown", 1, awaitingLookup)
		time.Sleep(2 * time.Minute)
		if n := p.events.countOf(reconcile.KindResolved); n != 1 {
			t.Errorf("resolved %d outcomes, want 1", n)
		}
	})
}

// faultyWrites is a store that calls fault instead of writing any record that has outbox messages.
type faultyWrites struct {
	store.Store

	fault func() error
}

func (w faultyWrites) CompareAndSwap(
	ctx context.Context, k dedupe.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if next.Outbox.Count > 0 {
		return store.Record{}, w.fault()
	}
	return w.Store.CompareAndSwap(ctx, k, e, next)
}

func TestMessagesAreSentOnceWhileStoreWritesFail(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		shape func(*store.Record)
		fault func() error
	}{
		"the record cannot be listed": {withUnlistedMessage, func() error { return errDown }},
		"the store panics":            {withUnsentMessage, func() error { panic("a bug") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inFleet(t, func(t *testing.T, f *fleet) {
				f.put("a", "unsent", 1, c.shape)
				p, sent := f.sendingProcess()
				p.Store = faultyWrites{p.Store, c.fault}
				p.serving("a").start()
				time.Sleep(90 * time.Minute)
				if failed := p.events.countOf(reconcile.KindNotSent); sent.Load() != 1 || failed < 2 {
					t.Errorf("sent %d copies in %d attempts, want 1 copy in several attempts", sent.Load(), failed)
				}
			})
		})
	}
}

func TestPollDuringTheFirstSendDoesNotCauseASecondCopy(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "unsent", 1, withUnlistedMessage)
		p, sent := f.sendingProcess()
		var delayed atomic.Bool
		p.Store = faultyWrites{p.Store, func() error {
			if sent.Load() > 0 && !delayed.Swap(true) { // This write would mark the message as sent.
				time.Sleep(3 * time.Minute)
			}
			return errDown
		}}
		p.serving("a").start()
		time.Sleep(90 * time.Minute)
		if failed := p.events.countOf(reconcile.KindNotSent); sent.Load() != 1 || failed < 2 {
			t.Errorf("sent %d copies in %d attempts, want 1 copy in several attempts", sent.Load(), failed)
		}
	})
}

func TestSendingResumesAfterMisconfigurationIsFixed(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "unsent", 1, withUnsentMessage)
		p, repairedAt := f.process(), time.Now().Add(10*time.Minute)
		p.sender = outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
			if time.Now().Before(repairedAt) {
				return dedupe.ErrMisconfigured
			}
			return nil
		})
		p.serving("a").start()
		time.Sleep(30 * time.Minute)
		if n := p.events.countOf(reconcile.KindSent); n != 1 {
			t.Errorf("sent %d, want 1", n)
		}
	})
}

func TestAnotherProcessTakesOverWhenSendsFail(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "unsent", 1, withUnsentMessage)
		holder := f.process()
		holder.sender = outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return errDown })
		holder.serving("a").start()
		time.Sleep(30 * time.Second)
		p, sent := f.sendingProcess()
		p.serving("a").start()
		time.Sleep(20 * time.Minute)
		if sent.Load() != 1 {
			t.Errorf("sent %d, want 1", sent.Load())
		}
	})
}
