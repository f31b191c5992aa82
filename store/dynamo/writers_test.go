package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/seedtest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// writes a record, and wants its item to have what the record has and nothing else.
func (r rig) writes(t *testing.T, expect dedupe.Expect, next dedupe.Record) {
	t.Helper()
	r.put(t, expect, next)
	if want, _ := mustItems(t, next); !reflect.DeepEqual(r.item(t, next.Key.StoreID()), want) {
		t.Errorf("stored is %v, want %v", r.item(t, next.Key.StoreID()), want)
	}
}

// withEachWriter runs a test once for each way to write.
func withEachWriter(t *testing.T, test func(*testing.T, rig)) {
	t.Helper()
	for name, w := range writers() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.store = w.open(t, r.env)
			test(t, r)
		})
	}
}

// An item holds the last record and nothing of an older one.
func TestAWriteLeavesNothingOfAnOlderRecord(t *testing.T) {
	t.Parallel()
	withEachWriter(t, leavesNothing)
}

func leavesNothing(t *testing.T, r rig) {
	t.Helper()
	all := samples()
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool {
		_, part := mustItems(t, all[name])
		return part != nil // where a part lies is up to who wrote it first
	})
	random, key, expect := rand.New(rand.NewPCG(1+seedtest.First(t), 2)), keyOf(t), dedupe.AbsentAt(noon)
	for i := range 500 {
		name := names[random.IntN(len(names))]
		next := all[name].Clone()
		next.Key, next.Revision = key, fmt.Sprint("r", i)
		if random.IntN(4) > 0 {
			next.State = dedupe.StateInProgress // GroupCommit remembers these, and then sends only what changes.
		}
		if r.writes(t, expect, next); t.Failed() {
			t.Fatalf("at step %d, %s", i, name)
		}
		expect = dedupe.AtRevision(next.Revision)
	}
}

// A revision is new with every write of its record: that no other record has it is not said.
func TestRecordsMayShareARevision(t *testing.T) {
	t.Parallel()
	withEachWriter(t, shareARevision)
}

func shareARevision(t *testing.T, r rig) {
	t.Helper()
	one, other := sample(t, "claimed"), sample(t, "claimed")
	one.Key.ID, other.Key.ID = "one", "other"
	one.Revision, other.Revision, other.Attempt = "1", "1", 7
	r.writes(t, dedupe.AbsentAt(noon), other)
	r.writes(t, dedupe.AbsentAt(noon), one)
	other.Revision, other.Attempt = "2", one.Attempt
	r.writes(t, dedupe.AtRevision("1"), other)
}

// Writers of four processes that lose answers, give up and repeat: what is stored, and what a loser is told, is what
// the writer of its revision asked for.
func TestRandomWritersStoreWhatTheyAskFor(t *testing.T) {
	t.Parallel()
	for seed := range seedtest.Range(t, 3) {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			w := &authors{random: rand.New(rand.NewPCG(seed, 3)), asked: map[string]dedupe.Record{}}
			var heal []func()
			for _, f := range []awstest.Fault{
				awstest.DropAnswer(""), awstest.DropRequest(""), awstest.FailAfter("", 500, "InternalServerError"),
				awstest.FailStatements("ThrottlingError", 0, 3, 7), awstest.FailStatements("InternalServerError", 1, 2),
				awstest.Delay("", time.Millisecond, 4*time.Millisecond),
			} {
				f.Match = func(awstest.Call) bool { return w.roll(10) == 0 }
				heal = append(heal, r.server.Inject(f))
			}
			var all sync.WaitGroup
			for _, cfg := range []dynamo.Config{{}, {SDKOnly: true}, {GroupCommit: true}, {GroupCommit: true}} {
				s, err := newStore(t, r.client, r.table, cfg)
				if err != nil {
					t.Fatal(err)
				}
				for i := range 16 {
					all.Go(func() { w.write(t, s, keyAt(i%6)) })
				}
			}
			all.Wait()
			time.Sleep(time.Minute) // A batch goes on after its callers have given up.
			for _, f := range heal {
				f()
			}
			for i := range 6 {
				stored, err := r.store.Load(t.Context(), keyAt(i))
				if err != nil {
					t.Fatal(err)
				}
				w.wantAsked(t, stored)
			}
		})
	}
}

// authors know what was asked for under each revision.
type authors struct {
	mu     sync.Mutex
	random *rand.Rand
	asked  map[string]dedupe.Record
}

func (w *authors) roll(sides int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.random.IntN(sides)
}

func (w *authors) ask(next dedupe.Record) dedupe.Record {
	w.mu.Lock()
	defer w.mu.Unlock()
	next.Revision = fmt.Sprint("r", len(w.asked))
	w.asked[next.Revision] = next
	return next
}

func (w *authors) wantAsked(t *testing.T, stored dedupe.Record) {
	t.Helper()
	w.mu.Lock()
	asked := w.asked[stored.Revision]
	w.mu.Unlock()
	got, _ := mustItems(t, stored)
	if want, _ := mustItems(t, asked); !reflect.DeepEqual(got, want) {
		t.Errorf("stored is %+v, want %+v", stored, asked)
	}
}

// write changes one record again and again, each time from what it knows of it.
func (w *authors) write(t *testing.T, s *dynamo.Store, key dedupe.Key) {
	t.Helper()
	kinds := []string{"full", "claimed", "windowed", "completed", "failed", "released", "sending"}
	expect := dedupe.AbsentAt(noon)
	for range 40 {
		next := sample(t, kinds[w.roll(len(kinds))])
		next.Key, next.ExpiresAt = key, time.Time{}
		if w.roll(4) > 0 {
			next.State = dedupe.StateInProgress // GroupCommit remembers these, and then sends only what changes.
		}
		next = w.ask(next)
		for patience := time.Duration(1+w.roll(20)) * time.Millisecond; patience < time.Hour; patience *= 100 {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			current, err := s.Swap(ctx, key, expect, next)
			cancel()
			if err == nil {
				current = next
			} else if !errors.Is(err, dedupe.ErrConflict) {
				continue
			}
			if current.Revision != "" {
				w.wantAsked(t, current)
				expect = dedupe.AtRevision(current.Revision)
			}
			break
		}
	}
}
