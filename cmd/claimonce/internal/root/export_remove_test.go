package root_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// prefixCodec simulates an application's custom codec, which is not available to the CLI.
type prefixCodec struct{}

func (prefixCodec) Name() string { return "prefix" }

func (prefixCodec) Seal(_ context.Context, _ dedupe.Key, plain, _ []byte) ([]byte, error) {
	return slices.Concat([]byte("sealed"), plain), nil
}

func (prefixCodec) Open(_ context.Context, _ dedupe.Key, sealed, _ []byte) ([]byte, error) {
	return sealed[len("sealed"):], nil
}

func (h *harness) resultClient(cfg results.Config) *dedupe.Client {
	h.t.Helper()
	storage, err := results.New(cfg)
	if err != nil {
		h.t.Fatal(err)
	}
	return h.dedupeClient(dedupe.Config{Results: storage})
}

// The export includes each record's result, and --remove deletes only records that were exported and have expired.
func TestExportCopiesBeforeItRemoves(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		big := strings.Repeat("0123456789abcdef", 1000)
		seedResult(h, h.resultClient(results.Config{}), keyOf("big"), big)
		seedResult(h, h.resultClient(results.Config{Codec: prefixCodec{}}), keyOf("sealed"), 7)
		seedResult(h, h.dedupeClient(dedupe.Config{}), dedupe.Key{Operation: "mail", ID: "other"}, 1)
		h.wantText("inspect big -o refund -t acme --result", big[:64])
		time.Sleep(30 * day)
		h.seed("young", false, nil)
		h.seed("lost", true, errReset)

		text, printed := h.export("-o refund --result --remove", "all.jsonl")
		if !strings.Contains(printed, "Wrote 3 records") || !strings.Contains(printed, "Removed 2 expired") {
			t.Errorf("got %q", printed)
		}
		basetest.WantEqual(t, "items left: young, lost and other", len(h.server.Items("claimonce")), 3)
		lines := linesByKey(t, text)
		basetest.WantEqual(t, "the compressed result", string(lines["big"].Result.JSON), `"`+big+`"`)
		if got := lines["sealed"].Result; got.Stored == nil || string(got.Stored.Body) != "sealed7" {
			t.Errorf("got %+v, want the sealed result as it was stored", got)
		}
	})
}

// If a key runs again after it was exported and the new record also expires, --remove must keep the new record, because
// it is not in the export file.
func TestExportDoesNotRemoveRecordMissingFromFile(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		time.Sleep(30 * day)
		path := filepath.Join(t.TempDir(), "all.jsonl")
		h.runWithFailingScan("export --result --remove " + path)
		written := linesByKey(t, readFile(t, path+partialSuffix))
		for id := range written {
			h.seed(id, false, nil)
		}
		time.Sleep(30 * day)
		h.exec("export --result --remove --resume "+path, 0)
		basetest.WantEqual(t, "items left", len(h.server.Items("claimonce")), len(written))
	})
}

func TestExportKeepsFileIfRemovalFails(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("old", false, nil)
		time.Sleep(30 * day)
		path := filepath.Join(t.TempDir(), "all.jsonl")
		h.server.Inject(awstest.FailBefore("DeleteItem", 400, "AccessDeniedException"))
		if out := h.exec("export --result --remove "+path, exitFailed); !strings.Contains(out, "Keep that file") {
			t.Errorf("got %q, want it to say that the file is complete", out)
		}
		basetest.WantEqual(t, "lines", len(linesByKey(t, readFile(t, path))), 1)
	})
}

// void creates a partially completed record whose downstream keys were voided by a reconciler. Such a record never
// expires.
func (h *harness) void(id string) {
	t, client := h.t, h.dedupeClient(dedupe.Config{})
	h.payOut(id, errReset)
	c, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), keyOf(id),
		engine.ReconcileOptions{Lease: time.Minute, VoidsKeys: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err = c.Resolve(t.Context(), rules.Resolve{To: store.StateRetryable}); err != nil {
		t.Fatal(err)
	}
}

// completeVoided creates a record with voided keys, which never expires, and has an operator complete it 40 days later
// with a result of the given size.
func (h *harness) completeVoided(id string, size int) {
	t, client := h.t, h.dedupeClient(dedupe.Config{})
	h.void(id)
	res := &dedupe.Result{Status: 200, Body: basetest.IncompressibleBytes(size)}
	time.Sleep(40 * day)
	_, err := dedupetest.Resolve(t.Context(), client, h.wantState(keyOf(id), store.StateRetryable), "ann", "paid",
		store.StateCompleted, res)
	if err != nil {
		t.Fatal(err)
	}
}

// A record with voided keys must stay in the table to detect duplicates, so --remove only strips its result, labels and
// provider IDs after exporting them.
func TestExportStripsRecordsThatNeverExpire(t *testing.T) {
	for _, size := range []int{10, 5000} {
		withCLI(t, func(t *testing.T, h *harness) {
			h.completeVoided("k", size)
			if _, printed := h.export("--result --remove", "a.jsonl"); strings.Contains(printed, "never expire") {
				t.Errorf("got %q, want nothing stripped while the record is still within its window", printed)
			}
			time.Sleep(30 * day)
			text, printed := h.export("--result --remove", "b.jsonl")
			if !strings.Contains(printed, "from 1 record that will never expire") ||
				!strings.Contains(text, "reserve_1") {
				t.Errorf("got %q and %s, want the record copied and stripped", printed, text)
			}
			text, _ = h.export("--result --remove", "c.jsonl")
			basetest.WantEqual(t, "a later export", text, "")

			rec := h.wantState(keyOf("k"), store.StateCompleted)
			res, err := engine.FromClient(h.dedupeClient(dedupe.Config{})).ReplayResult(t.Context(), rec)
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

// If a stripped record were exported again, its line, which lacks labels and provider IDs, could overwrite the complete
// one in an accounting system.
func TestAStrippedRecordWithoutAResultIsNotExportedAgain(t *testing.T) {
	for _, verb := range []string{"resolve --skip-steps", "terminate --verified"} {
		withCLI(t, func(t *testing.T, h *harness) {
			h.void("k")
			h.exec(verb+" k -o refund -t acme --reason looked --yes", 0)
			time.Sleep(30 * day)
			if _, printed := h.export("--result --remove", "a.jsonl"); !strings.Contains(printed, "never expire") {
				t.Fatalf("%s: got %q, want the record stripped", verb, printed)
			}
			text, printed := h.export("--result", "b.jsonl")
			if text != "" || !strings.Contains(printed, "Left out 1 record already archived") {
				t.Errorf("%s: got %q and %q, want the record counted, but not written", verb, text, printed)
			}
		})
	}
}

func TestPurgeAndExportKeepUnfinishedRecords(t *testing.T) {
	file := filepath.Join(t.TempDir(), "all.jsonl")
	for _, command := range []string{"purge --yes", "export --unfinished --result --remove " + file} {
		withCLI(t, func(t *testing.T, h *harness) {
			payout := func(id string, recovery dedupe.Recovery, bank error) {
				p := consoletest.ThreeStepPayout{
					Dedupe: h.dedupeClient(dedupe.Config{}), Key: keyOf(id), Recovery: recovery,
				}
				p.RunOnce(t.Context(), bank)
			}
			payout("completed", dedupetest.RecoveryWithoutLookups(), nil)
			payout("unknown", dedupetest.RecoveryWithoutLookups(), errReset)
			payout("partial", dedupetest.RecoveryWithoutLookups(), dedupe.NotCommitted(errReset))
			fails := func(context.Context, *dedupe.Operation) (int, error) { return 0, errReset }
			_, _ = dedupe.Do(t.Context(), h.dedupeClient(dedupe.Config{}), keyOf("in-doubt"), []byte("1"),
				dedupe.SameKey(dedupe.Forever), func(ctx context.Context, op *dedupe.Operation) (int, error) {
					return dedupetest.RunAsOnlyStep(ctx, op, "pay", func(context.Context, string) (int, error) {
						return fails(ctx, op)
					})
				})
			_, _ = dedupe.Do(t.Context(), h.dedupeClient(dedupe.Config{MaxAttempts: 1}), keyOf("exhausted"),
				[]byte("1"),
				dedupe.AtLeastOnce(), fails)

			<-time.After(400 * day)
			h.exec(command, 0)
			basetest.WantEqual(t, command+": items", len(h.server.Items("claimonce")), 4)
			h.wantState(keyOf("unknown"), store.StateUnknown)
			for _, id := range []string{"partial", "in-doubt", "exhausted"} {
				h.wantState(keyOf(id), store.StateRetryable)
			}
		})
	}
}
