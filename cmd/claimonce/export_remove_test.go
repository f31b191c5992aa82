package main

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// prefixCodec stands for a codec that the command line does not have.
type prefixCodec struct{}

func (prefixCodec) Name() string { return "prefix" }

func (prefixCodec) Seal(_ context.Context, _ dedupe.Key, plain, _ []byte) ([]byte, error) {
	return slices.Concat([]byte("sealed"), plain), nil
}

func (prefixCodec) Open(_ context.Context, _ dedupe.Key, sealed, _ []byte) ([]byte, error) {
	return sealed[len("sealed"):], nil
}

func (r *rig) keeping(cfg results.Config) *dedupe.Ledger {
	r.t.Helper()
	keeper, err := results.New(cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	return r.ledger(dedupe.Config{Results: keeper})
}

// The file has every result, and only its expired records leave the table.
func TestExportCopiesBeforeItRemoves(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		big := strings.Repeat("0123456789abcdef", 1000)
		returns(r, r.keeping(results.Config{}), keyOf("big"), big)
		returns(r, r.keeping(results.Config{Codec: prefixCodec{}}), keyOf("sealed"), 7)
		returns(r, r.ledger(dedupe.Config{}), dedupe.Key{Operation: "mail", ID: "other"}, 1)
		r.wantSays("inspect big -o refund -t acme --result", big[:64])
		time.Sleep(30 * day)
		r.leave("young", false, nil)
		r.leave("lost", true, errReset)

		text, printed := r.export("-o refund --result --remove", "all.jsonl")
		if !strings.Contains(printed, "Wrote 3 records") || !strings.Contains(printed, "Removed 2 expired") {
			t.Errorf("got %q", printed)
		}
		consoletest.Equal(t, "items left: young, lost and other", len(r.server.Items("claimonce")), 3)
		lines := linesByKey(t, text)
		consoletest.Equal(t, "the compressed result", string(lines["big"].Result.JSON), `"`+big+`"`)
		if got := lines["sealed"].Result; got.Stored == nil || string(got.Stored.Body) != "sealed7" {
			t.Errorf("got %+v, want the sealed result as it was stored", got)
		}
	})
}

// After its export, the key ran again and that record expired too. Nobody has a copy of the second record.
func TestRemovalLeavesARecordThatTheFileLacks(t *testing.T) {
	basetest.SkipIfShort(t)
	onCall(t, func(t *testing.T, r *rig) {
		r.fillPages()
		time.Sleep(30 * day)
		path := filepath.Join(t.TempDir(), "all.jsonl")
		r.failsHalfWay("export --result --remove " + path)
		written := linesByKey(t, readFile(t, path+partialSuffix))
		for id := range written {
			r.leave(id, false, nil)
		}
		time.Sleep(30 * day)
		r.does("export --result --remove --resume "+path, 0)
		consoletest.Equal(t, "items left", len(r.server.Items("claimonce")), len(written))
	})
}

func TestAFailedRemovalKeepsTheFile(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("old", false, nil)
		time.Sleep(30 * day)
		path := filepath.Join(t.TempDir(), "all.jsonl")
		r.server.Inject(awstest.FailBefore("DeleteItem", 400, "AccessDeniedException"))
		if out := r.does("export --result --remove "+path, exitFailed); !strings.Contains(out, "Keep that file") {
			t.Errorf("got %q, want it to say that the file is complete", out)
		}
		consoletest.Equal(t, "lines", len(linesByKey(t, readFile(t, path))), 1)
	})
}

// void leaves a half-done record whose keys a reconciler has voided, so it never expires.
func (r *rig) void(id string) {
	t, l := r.t, r.ledger(dedupe.Config{})
	r.payOut(id, errReset)
	c, err := engine.Take(t.Context(), ledgertest.Engine(l), keyOf(id),
		engine.TakeOptions{For: time.Minute, Voids: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err = c.Resolve(t.Context(), rules.Resolve{To: store.StateRetryable}); err != nil {
		t.Fatal(err)
	}
}

// completeVoided leaves a record that never expires. A person completes it long after its last claim.
func (r *rig) completeVoided(id string, size int) {
	t, l := r.t, r.ledger(dedupe.Config{})
	r.void(id)
	res := &dedupe.Result{Status: 200, Body: basetest.Noise(size)}
	time.Sleep(40 * day)
	_, err := admin.Resolve(t.Context(), l, r.wantState(keyOf(id), store.StateRetryable), "ann", "paid",
		store.StateCompleted, res)
	if err != nil {
		t.Fatal(err)
	}
}

// A record with voided keys stays to answer duplicates. Its result, labels and ids are then only in the file.
func TestExportStripsWhatNeverExpires(t *testing.T) {
	for _, size := range []int{10, 5000} {
		onCall(t, func(t *testing.T, r *rig) {
			r.completeVoided("k", size)
			if _, printed := r.export("--result --remove", "a.jsonl"); strings.Contains(printed, "without expiry") {
				t.Errorf("got %q, want nothing taken out within a window of its end", printed)
			}
			time.Sleep(30 * day)
			text, printed := r.export("--result --remove", "b.jsonl")
			if !strings.Contains(printed, "of 1 record without expiry") || !strings.Contains(text, "reserve_1") {
				t.Errorf("got %q and %s, want the record copied and stripped", printed, text)
			}
			text, _ = r.export("--result --remove", "c.jsonl")
			consoletest.Equal(t, "a later export", text, "")

			rec := r.wantState(keyOf("k"), store.StateCompleted)
			res, err := r.ledger(dedupe.Config{}).Result(t.Context(), rec)
			if err != nil || res.Omitted != store.OmittedArchived || res.Status != 200 ||
				rec.Downstream.VoidGeneration != 1 {
				t.Errorf("got generation %d, result %+v, %v", rec.Downstream.VoidGeneration, res, err)
			}
			if len(rec.Labels) > 0 || rec.Steps[0].ProviderID != "" {
				t.Errorf("got %v and %+v, want neither labels nor ids", rec.Labels, rec.Steps)
			}
		})
	}
}

// A line without labels and ids could replace the whole one in somebody's books.
func TestAStrippedRecordWithoutAResultIsNotExportedAgain(t *testing.T) {
	for _, verb := range []string{"resolve --skip-steps", "terminate --verified"} {
		onCall(t, func(t *testing.T, r *rig) {
			r.void("k")
			r.does(verb+" k -o refund -t acme --reason looked --yes", 0)
			time.Sleep(30 * day)
			if _, printed := r.export("--result --remove", "a.jsonl"); !strings.Contains(printed, "without expiry") {
				t.Fatalf("%s: got %q, want the record stripped", verb, printed)
			}
			text, printed := r.export("--result", "b.jsonl")
			if text != "" || !strings.Contains(printed, "Left out 1 record that an earlier export") {
				t.Errorf("%s: got %q and %q, want the record counted, but not written", verb, text, printed)
			}
		})
	}
}

func TestPurgeAndExportLeaveOpenWork(t *testing.T) {
	file := filepath.Join(t.TempDir(), "all.jsonl")
	for _, command := range []string{"purge --yes", "export --unfinished --result --remove " + file} {
		onCall(t, func(t *testing.T, r *rig) {
			payout := func(id string, recovery dedupe.Recovery, bank error) {
				p := consoletest.Payout{Ledger: r.ledger(dedupe.Config{}), Key: keyOf(id), Recovery: recovery}
				p.Deliver(t.Context(), bank)
			}
			payout("completed", ledgertest.Marked(), nil)
			payout("unknown", ledgertest.Marked(), errReset)
			payout("half-done", ledgertest.Marked(), dedupe.NotCommitted(errReset))
			fails := func(context.Context, *dedupe.Operation) (int, error) { return 0, errReset }
			_, _ = dedupe.Do(t.Context(), r.ledger(dedupe.Config{}), keyOf("in-doubt"), []byte("1"),
				dedupe.SameKey(dedupe.Forever), func(ctx context.Context, op *dedupe.Operation) (int, error) {
					return ledgertest.InStep(ctx, op, "pay", func(context.Context, string) (int, error) {
						return fails(ctx, op)
					})
				})
			_, _ = dedupe.Do(t.Context(), r.ledger(dedupe.Config{AttemptBound: 1}), keyOf("exhausted"), []byte("1"),
				dedupe.AtLeastOnce(), fails)

			<-time.After(400 * day)
			r.does(command, 0)
			consoletest.Equal(t, command+": items", len(r.server.Items("claimonce")), 4)
			r.wantState(keyOf("unknown"), store.StateUnknown)
			for _, id := range []string{"half-done", "in-doubt", "exhausted"} {
				r.wantState(keyOf(id), store.StateRetryable)
			}
		})
	}
}
