package dynamo_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// One caller's end is nobody else's: before its write has left it takes it back, after that the write goes on.
func TestGroupCommitOutlivesACaller(t *testing.T) {
	t.Parallel()
	for name, sent := range map[string]bool{"while it waits": false, "while it is written": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if sent {
					c.server.Inject(awstest.Fault{
						Operation: "BatchExecuteStatement", Before: func(context.Context, awstest.Call) { cancel() },
					})
				}
				c.meet(t, 4, func(i int) {
					if i == 3 && !sent {
						cancel()
						return
					}
					mine := t.Context()
					if i == 1 {
						mine = ctx
					}
					rec := claimOf(t, i)
					_, err := c.store.Swap(mine, rec.Key, dedupe.AbsentAt(noon), rec)
					if ended := i == 1; errors.Is(err, context.Canceled) != ended || !ended && err != nil {
						t.Errorf("claim %d: got %v", i, err)
					}
				})
				if got := c.load(t, claimOf(t, 1).Key); (got.Revision != "") != sent {
					t.Errorf("stored is %q of the caller who left", got.Revision)
				}
				c.wantStored(t, claimOf(t, 2).Key, claimOf(t, 2))
			})
		})
	}
}

// Calls without an answer hold up what comes after them for a moment only.
func TestGroupCommitIsNotHeldUpByCallsThatHang(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		hangs := awstest.Delay("PutItem", 0, time.Hour)
		hangs.Times = few
		c.server.Inject(hangs)
		var wg sync.WaitGroup
		for i := range 3 * few {
			wg.Go(func() {
				started, rec := time.Now(), claimOf(t, i)
				_, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec)
				if took := time.Since(started); (err != nil) != (i < few) || i >= few && took > 2*time.Millisecond {
					t.Errorf("claim %d: %v after %v", i, err, took)
				}
			})
			synctest.Wait()
		}
		wg.Wait()
	})
}

func TestGroupCommitBoundsItsCalls(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		var now, most atomic.Int32
		c.server.Inject(awstest.Fault{
			Before: func(context.Context, awstest.Call) {
				n := now.Add(1)
				// Of two at once the lower must not come last.
				for was := most.Load(); n > was && !most.CompareAndSwap(was, n); was = most.Load() {
				}
				time.Sleep(50 * time.Millisecond)
			},
			After: func(context.Context, awstest.Call) { now.Add(-1) },
		})
		var wg sync.WaitGroup
		for i := range 500 {
			wg.Go(func() {
				rec := claimOf(t, i)
				if _, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if most.Load() != 16 {
			t.Errorf("%d calls at a time, want 16", most.Load())
		}
	})
}

// Without the permission for statements a put might still pass. Then every batch would be in vain, and nobody would
// know.
func TestGroupCommitSaysWhichPermissionIsMissing(t *testing.T) {
	t.Parallel()
	for _, f := range []awstest.Fault{
		awstest.FailStatements("AccessDenied", 0, 1, 2),
		awstest.FailBefore("BatchExecuteStatement", 400, "AccessDeniedException"),
	} {
		inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
			c.server.Inject(f)
			c.meet(t, 3, func(i int) {
				rec := claimOf(t, i)
				_, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec)
				if err == nil || !strings.Contains(err.Error(), "PartiQLInsert") {
					t.Errorf("claim %d: got %v, want what is missing", i, err)
				}
			})
			c.made(t, "BatchExecuteStatement")
		})
	}
}

// A statement that may have landed is repeated like a call, and not where the caller wants no repeats.
func TestGroupCommitRepeatsNothingWhereOneAttemptIsAllowed(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{MaxAttempts: 1}, func(t *testing.T, c crowd) {
		c.server.Inject(awstest.FailStatements("InternalServerError", 1))
		c.meet(t, 3, func(i int) {
			rec := claimOf(t, i)
			_, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec)
			if (err != nil) != (i == 1) || errors.Is(err, dedupe.ErrConflict) {
				t.Errorf("claim %d: got %v", i, err)
			}
		})
		c.made(t, "BatchExecuteStatement")
	})
}

// A read may leave items out, and says so: such a one is not missing. The refusals bring no items here, so that all
// losers are read.
func TestGroupCommitTakesNoUnreadItemForMissing(t *testing.T) {
	t.Parallel()
	for _, cfg := range []dynamo.Config{{}, {ReadFirst: true}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			s, err := env{client: clientWith(readingNothing(r.server.Client())), table: r.table}.statements(cfg)
			if err != nil {
				t.Fatal(err)
			}
			held, rec := claimOf(t, 1), claimOf(t, 2)
			rec.Key = held.Key
			r.put(t, dedupe.AbsentAt(noon), held)
			for _, expect := range []dedupe.Expect{dedupe.AbsentAt(noon), dedupe.AtRevision("former")} {
				got, err := s.Swap(t.Context(), rec.Key, expect, rec)
				if !errors.Is(err, dedupe.ErrConflict) || got.Revision != held.Revision {
					t.Errorf("%+v, %+v: got %q, %v, want a conflict with what is there", cfg, expect, got.Revision, err)
				}
			}
		})
	}
}

// readingNothing leaves the items out of refused statements, and all keys of a read of many unread.
func readingNothing(base *http.Client) way {
	return func(req *http.Request) (*http.Response, error) {
		asked, err := io.ReadAll(req.Body)
		if err != nil {
			return nil, err
		}
		req.Body = io.NopCloser(bytes.NewReader(asked))
		resp, err := base.Do(req)
		if err != nil {
			return nil, err
		}
		_, operation, _ := strings.Cut(req.Header.Get("X-Amz-Target"), ".")
		answer, err := io.ReadAll(resp.Body)
		switch operation {
		case "BatchGetItem":
			answer = bytes.Replace(asked, []byte(`"RequestItems"`), []byte(`"UnprocessedKeys"`), 1)
		case "BatchExecuteStatement":
			answer = regexp.MustCompile(`,"Item":\{.*\}\}\}`).ReplaceAll(answer, []byte(`}}`))
		}
		resp.Header.Del("X-Amz-Crc32")
		resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(answer)), int64(len(answer))
		return resp, err
	}
}

func TestGroupCommitWritesNothingForACallerWhoIsGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		s, err := r.statements(dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		rec := claimOf(t, 1)
		r.requests(t, "a swap after the end", 0, func() {
			if _, err := s.Swap(ctx, rec.Key, dedupe.AbsentAt(noon), rec); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want the context's end", err)
			}
			synctest.Wait()
		})
	})
}

// A client's middleware may panic. In a batch that would end the process, since no caller's goroutine is there to catch
// it.
func TestGroupCommitTellsOfAPanic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		base, panics := r.server.Client(), true
		client := clientWith(way(func(req *http.Request) (*http.Response, error) {
			if panics {
				panic("middleware")
			}
			return base.Do(req)
		}))
		s, err := env{client: client, table: r.table}.statements(dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		rec := claimOf(t, 1)
		_, err = s.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec)
		if err == nil || !strings.Contains(err.Error(), "panicked") {
			t.Errorf("got %v, want that it panicked", err)
		}
		panics = false
		if _, err := s.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec); err != nil {
			t.Errorf("after that: %v", err)
		}
	})
}

// leaving ends when somebody begins to wait for its end.
type leaving struct {
	context.Context //nolint:containedctx // it is one

	leave func()
}

func (l leaving) Done() <-chan struct{} {
	l.leave()
	return l.Context.Done()
}

// A caller may leave at the moment at which it is told to go alone: nobody must wait for its call then.
func TestGroupCommitWaitsForNobodyWhoLeft(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		rec := claimOf(t, 1)
		for range 50 {
			ctx, leave := context.WithCancel(t.Context())
			_, err := c.store.Swap(leaving{ctx, leave}, rec.Key, dedupe.AbsentAt(noon), rec)
			if !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want the context's end", err)
			}
		}
		started := time.Now()
		_, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec)
		if err != nil || time.Since(started) > 0 {
			t.Errorf("the next write: %v after %v, want it to leave at once", err, time.Since(started))
		}
	})
}

func TestGroupCommitIsTriedBeforeItIsNeeded(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fault awstest.Fault
		says  string
	}{
		"works": {awstest.Fault{}, ""},
		"no PartiQL": {
			awstest.FailBefore("BatchExecuteStatement", 400, "UnknownOperationException"), "UnknownOperation",
		},
		"no permission": {awstest.FailStatements("AccessDenied", 0), "AccessDenied"},
		"other grammar": {awstest.FailStatements("ValidationError", 0), "ValidationError"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inCrowd(t, dynamo.Config{}, func(t *testing.T, r crowd) {
				r.server.Inject(c.fault)
				if err := r.rig.store.Check(t.Context()); err != nil {
					t.Errorf("without GroupCommit: %v", err)
				}
				err := r.store.Check(t.Context())
				if (err != nil) != (c.says != "") || err != nil && !strings.Contains(err.Error(), c.says) {
					t.Errorf("got %v, want it to say %q", err, c.says)
				}
			})
		})
	}
}
