package results_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A duplicate receives exactly the body that the handler returned, even if it was compressed, encrypted, or stored as a
// blob.
func TestResultsRoundTrip(t *testing.T) {
	t.Parallel()
	zeros := make([]byte, 5000)
	for name, body := range map[string][]byte{
		"none": nil, "empty": {}, "small": []byte(`{"id":1}`), "random": random(900),
		"compressible": zeros, "not compressible": []byte(incompressible(1500)),
		"too large for a record": []byte(incompressible(9000)),
	} {
		for _, sealed := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, sealed %v", name, sealed), func(t *testing.T) {
				t.Parallel()
				b, reg := newBlobs(), newMapStore()
				cfg := dedupe.Config{
					MaxResultBytes: 2000, Results: newResultStorage(t, results.Config{Blobs: b}),
				}
				if sealed {
					cfg.Results = newResultStorage(t, results.Config{Blobs: b, Codec: xor{}})
				}
				client := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
				rec := complete(t, client, dedupe.Result{
					Status: 201, ContentType: "text/plain", Headers: map[string]string{"Location": "/1"}, Body: body,
				})
				got := replayedResult(t, client, rec)
				if !bytes.Equal(got.Body, body) || (got.Body == nil) != (body == nil) ||
					got.Status != 201 || got.Headers["Location"] != "/1" || got.Encoding != "" {
					t.Errorf("got %d bytes, %+v, want the original %d bytes", len(got.Body), got, len(body))
				}
				stored := reg.Get(key).Result
				if len(stored.Body) > 2000 || (stored.Blob != "") != (len(body) == 9000) {
					t.Errorf("the record holds %d bytes, blob %q", len(stored.Body), stored.Blob)
				}
				if name == "compressible" && len(stored.Body) > 100 {
					t.Errorf("5,000 zeros were stored as %d bytes, want at most 100", len(stored.Body))
				}
				if name == "random" && strings.Contains(stored.Encoding, "gzip") {
					t.Error("the body was compressed even though that saves no space")
				}
				if sealed && len(body) > 0 &&
					(bytes.Equal(stored.Body, body) || !strings.HasSuffix(stored.Encoding, "xor")) {
					t.Errorf("the body was stored unencrypted, with encoding %q", stored.Encoding)
				}
			})
		}
	}
}

// An operation completes even if its result cannot be stored. The record omits the body and gives the reason, rather
// than holding an oversized or unencrypted body.
func TestBodyIsOmittedIfItCannotBeStored(t *testing.T) {
	t.Parallel()
	broken := errors.New("out of order")
	big := []byte(incompressible(5000))
	for name, c := range map[string]struct {
		cfg  dedupe.Config
		body []byte
		want string
	}{
		"no blob store": {dedupe.Config{}, big, store.OmittedTooLarge},
		"blob store down": {
			dedupe.Config{Results: newResultStorage(t, results.Config{Blobs: &blobs{DownErr: broken}})},
			big,
			store.OmittedStorageFailed,
		},
		"blob store panics": {
			dedupe.Config{Results: newResultStorage(t, results.Config{Blobs: panicking{}})},
			big,
			store.OmittedStorageFailed,
		},
		"codec fails": {
			dedupe.Config{Results: newResultStorage(t, results.Config{Codec: xor{Err: broken}})},
			[]byte("secret"), store.OmittedNotSealed,
		},
		"codec panics": {
			dedupe.Config{Results: newResultStorage(t, results.Config{Codec: panicking{}})},
			[]byte("secret"), store.OmittedNotSealed,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c.cfg.MaxResultBytes = 2000
				reg := newMapStore()
				client := newClient(t, reg, dedupe.AtLeastOnce(), c.cfg)
				rec := complete(t, client, dedupe.Result{Status: 201, Body: c.body})
				got := replayedResult(t, client, rec)
				if got.Omitted != c.want || got.Status != 201 ||
					len(got.Body) > 0 || len(reg.Get(key).Result.Body) > 0 {
					t.Errorf("got %+v, want the body omitted with reason %s", got, c.want)
				}
			})
		})
	}
}

// A Put whose response is lost is retried with the same blob ID. The lease continues to be renewed in the meantime.
func TestBlobPutIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBlobs()
		b.NextErrs = []error{errStore, errStore}
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{
			MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: b}),
		})
		body := []byte(incompressible(1000))
		rec := complete(t, client, dedupe.Result{Body: body})
		if got := replayedResult(t, client, rec); !bytes.Equal(got.Body, body) || b.Puts != 3 || len(b.Data) != 1 {
			t.Errorf("got %d puts, %d blobs and a %d-byte body; want 3, 1 and the original body",
				b.Puts, len(b.Data), len(got.Body))
		}
		if expires := b.Expires[rec.Result.Blob]; !expires.After(rec.ExpiresAt) {
			t.Errorf("blob expires at %v, want later than its record (%v)", expires, rec.ExpiresAt)
		}
	})
}

func TestBlobExpiryCoversKeyTTL(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		for keyTTL, want := range map[time.Duration]time.Time{45 * day: time.Now().Add(46 * day), dedupe.Forever: {}} {
			b := newBlobs()
			client := newClient(t, newMapStore(), dedupe.SameKey(keyTTL), dedupe.Config{
				MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: b}),
			})
			rec := complete(t, client, dedupe.Result{Body: []byte(incompressible(1000))})
			if got, stored := b.Expires[rec.Result.Blob]; !stored || !got.Equal(want) {
				t.Errorf("key TTL %v: blob expires at %v, want %v", keyTTL, got, want)
			}
		}
	})
}

// Uploading a large result can be slow, and errors during credential rotation look like missing permissions. Put is
// therefore retried for half a lease before the body is omitted. During shutdown, the limit is half of OutcomeTimeout,
// which leaves the other half for writing the record.
func TestBlobPutSurvivesCredentialRotation(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		down  time.Duration
		err   error
		stops bool
		want  string
		most  time.Duration
	}{
		"credential rotation": {
			20 * time.Second, fmt.Errorf("%w: ExpiredToken", dedupe.ErrMisconfigured), false, "", 30 * time.Second,
		},
		"briefly throttled": {20 * time.Second, errStore, false, "", 30 * time.Second},
		"rejected permanently": {
			time.Hour, fmt.Errorf("%w: AccessDenied", dedupe.ErrMisconfigured), false, store.OmittedStorageFailed,
			30 * time.Second,
		},
		"throttled during shutdown": {300 * time.Millisecond, errStore, true, "", 2500 * time.Millisecond},
		"throttled past the shutdown deadline": {
			20 * time.Second, errStore, true, store.OmittedStorageFailed, 2500 * time.Millisecond,
		},
		"too large for the blob store": {
			time.Hour, fmt.Errorf("%w: EntityTooLarge", store.ErrTooLarge), false, store.OmittedTooLarge, 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := newBlobs()
				b.SetDown(c.err)
				restored := time.AfterFunc(c.down, func() { b.SetDown(nil) })
				defer restored.Stop()
				// Use the same OutcomeTimeout as a consumer.
				client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupetest.WithEngineTimeouts(dedupe.Config{
					MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: b}),
				}, engine.Timeouts{OutcomeTimeout: 5 * time.Second}))
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				started := time.Now()
				s := dedupetest.RunHandler(ctx, claim(t, client, bodyA).Operation,
					func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
						if c.stops {
							stop()
						}
						return dedupe.Result{Body: []byte(incompressible(1000))}, nil
					})
				took := time.Since(started)
				if s.State != store.StateCompleted || s.Record.Result.Omitted != c.want ||
					(s.Record.Result.Blob != "") != (c.want == "") {
					t.Errorf("after %v: %v, stored %+v, want it omitted as %q", took, s.State, s.Record.Result, c.want)
				}
				if took > c.most {
					t.Errorf("took %v, want at most %v", took, c.most)
				}
			})
		})
	}
}

// If a blob is missing or corrupt, the result is replayed without a body. If the blob store is down, the replay fails.
func TestReplayHandlesMissingCorruptAndUnreachableBlobs(t *testing.T) {
	t.Parallel()
	b := newBlobs()
	cfg := dedupe.Config{MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: b})}
	reg := newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
	rec := complete(t, client, dedupe.Result{Status: 201, Body: []byte(incompressible(1000))})
	plain := newClient(t, reg, byMode["rerun"], dedupe.Config{})
	if _, err := engine.FromClient(plain).ReplayResult(t.Context(), rec); !errors.Is(err, dedupe.ErrMisconfigured) {
		t.Errorf("without a blob store: got %v, want ErrMisconfigured", err)
	}
	b.DownErr = errStore
	if _, err := engine.FromClient(client).ReplayResult(t.Context(), rec); !errors.Is(err, errStore) {
		t.Errorf("blob store down: got %v, want its error", err)
	}
	b.DownErr = nil
	b.Data[rec.Result.Blob][7] ^= 1
	if got := replayedResult(t, client, rec); !got.Unavailable || len(got.Body) > 0 || got.Status != 201 {
		t.Errorf("corrupt: got %+v, want unavailable", got)
	}
	delete(b.Data, rec.Result.Blob)
	if got := replayedResult(t, client, rec); !got.Unavailable || len(got.Body) > 0 {
		t.Errorf("missing blob: got %+v, want unavailable", got)
	}
	reply, err := dedupetest.Do(t.Context(), client, key, []byte(`"x"`),
		func(context.Context, *dedupe.Operation) (string, error) { return "", nil })
	_ = reply
	if !errors.Is(err, dedupe.ErrKeyReuse) {
		t.Errorf("different request: got %v, want ErrKeyReuse even though the blob is missing", err)
	}
}

// A sealed result cannot be replayed by a client that has a different codec or no codec.
func TestSealedResultRequiresMatchingCodec(t *testing.T) {
	t.Parallel()
	reg := newMapStore()
	rec := complete(t,
		newClient(t, reg, dedupe.AtLeastOnce(),
			dedupe.Config{Results: newResultStorage(t, results.Config{Codec: xor{}})}),
		dedupe.Result{Body: []byte("secret")})
	for name, codec := range map[string]results.Codec{"none": nil, "another": panicking{}} {
		client := newClient(t, reg, dedupe.AtLeastOnce(), dedupe.Config{
			Results: newResultStorage(t, results.Config{Codec: codec}),
		})
		_, err := engine.FromClient(client).ReplayResult(t.Context(), rec)
		if !errors.Is(err, dedupe.ErrMisconfigured) || !strings.Contains(fmt.Sprint(err), `"xor"`) {
			t.Errorf("%s: got %v, want ErrMisconfigured naming the xor codec", name, err)
		}
	}
	if _, err := results.New(results.Config{Codec: namedCodec("gzip")}); err == nil {
		t.Error("New accepted a codec named gzip")
	}
	rec.Result.Encoding, rec.Result.Size = "gzip", 4
	compressing := dedupe.Config{Results: newResultStorage(t, results.Config{})}
	reader := engine.FromClient(newClient(t, reg, dedupe.AtLeastOnce(), compressing))
	if _, err := reader.ReplayResult(t.Context(), rec); err == nil {
		t.Error("ReplayResult accepted invalid gzip data")
	}
	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), compressing)
	rec = complete(t, client, dedupe.Result{Body: make([]byte, 5000)})
	for _, size := range []int{4999, 5001} {
		rec.Result.Size = size
		if _, err := engine.FromClient(client).ReplayResult(t.Context(), rec); err == nil {
			t.Errorf("ReplayResult accepted a 5,000-byte body with a recorded size of %d", size)
		}
	}
}

// If a codec or blob store misbehaves, the body is lost, but the operation still completes and lease renewal stops.
func TestCompletionSurvivesFaultyCodecOrBlobStore(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]storageFunc{
		"waits for its context": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
		"hangs":                 func(ctx context.Context) error { <-time.After(time.Hour); return nil },
		"panics":                func(context.Context) error { panic("boom") },
		"calls Goexit":          func(context.Context) error { runtime.Goexit(); return nil },
		"fails":                 func(context.Context) error { return errors.New("no disk") },
	} {
		for what, cfg := range map[string]dedupe.Config{
			"blobs": {Results: newResultStorage(t, results.Config{Blobs: f}), MaxResultBytes: 10},
			"codec": {Results: newResultStorage(t, results.Config{Codec: f})},
		} {
			t.Run(what+" "+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					cfg.Logger = slog.New(slog.DiscardHandler)
					reg := newMapStore()
					client := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
					began := time.Now()
					rec := complete(t, client,
						dedupe.Result{Status: 201, Body: []byte("a body of more than ten bytes")})
					took := time.Since(began)
					if rec.Result.Omitted == "" || rec.Result.Status != 201 || took > time.Minute {
						t.Errorf("completed after %v with %+v; want completion within 1m and no body", took, rec.Result)
					}
					before := reg.Get(key).Revision
					time.Sleep(2 * time.Hour)
					if reg.Get(key).Revision != before {
						t.Error("the lease was still being renewed after completion")
					}
				})
			})
		}
	}
}

// The number of hung calls is limited because each holds a result in memory. At the limit, results that need neither
// the codec nor the blob store are still stored. Once the calls return, large results are stored again too.
func TestHungStorageCallsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var inside, most atomic.Int64
		responds := make(chan struct{})
		hangs := storageFunc(func(context.Context) error {
			most.Store(max(most.Load(), inside.Add(1)))
			defer inside.Add(-1)
			<-responds
			return nil
		})
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{
			Results:        newResultStorage(t, results.Config{Blobs: hangs}),
			MaxResultBytes: 10, Logger: slog.New(slog.DiscardHandler),
		})
		omitted := func(id, body string) string {
			reply, err := dedupetest.EngineOf(client).NewClaimRequest(dedupe.Key{Operation: "refund", ID: id},
				[]byte("1"))
			if err != nil {
				t.Fatal(err)
			}
			a, err := dedupetest.EngineOf(client).Claim(t.Context(), reply)
			if err != nil {
				t.Fatal(err)
			}
			s := dedupetest.RunHandler(t.Context(), a.Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{Body: []byte(body)}, nil
				})
			if s.State != store.StateCompleted {
				t.Fatalf("got %v, %v; want it completed", s.State, s.Err)
			}
			return s.Record.Result.Omitted
		}
		for i := range 200 {
			if got := omitted(fmt.Sprint("large-", i),
				"a body of more than ten bytes"); got != store.OmittedStorageFailed {
				t.Fatalf("result %d: Omitted = %q, want OmittedStorageFailed", i, got)
			}
		}
		if got := omitted("small", "small"); got != "" || most.Load() > 64 {
			t.Errorf("small result: Omitted = %q with %d hung calls, want empty and at most 64", got, most.Load())
		}
		close(responds)
		synctest.Wait()
		if got := omitted("large", "a body of more than ten bytes"); got != "" {
			t.Errorf("after the blob store recovered: Omitted = %q, want empty", got)
		}
	})
}

// If the blob store hangs while an unknown outcome is being resolved, the record is completed without a body before the
// caller's deadline.
func TestResolutionSurvivesHungBlobStore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hangs := storageFunc(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		reg := newMapStore()
		client := newClient(t, reg, dedupe.AtMostOnce(), dedupe.Config{
			Results:        newResultStorage(t, results.Config{Blobs: hangs}),
			MaxResultBytes: 10, Logger: slog.New(slog.DiscardHandler),
		})
		inHandler(t, client, func(context.Context, *dedupe.Operation) error { return errors.New("timed out") })
		c, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), key, engine.ReconcileOptions{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err = c.Resolve(ctx, rules.Resolve{
			To: store.StateCompleted, Result: &dedupe.Result{Body: []byte("a body of more than ten bytes")},
			Operator: "ann",
		})
		if err != nil {
			t.Error(err)
		}
		if rec := reg.Get(key); rec.State != store.StateCompleted || rec.Result.Omitted == "" || ctx.Err() != nil {
			t.Errorf("got %v with %+v, want completed without a body before the deadline", rec.State, rec.Result)
		}
	})
}
