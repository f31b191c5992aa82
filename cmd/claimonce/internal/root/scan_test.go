package root_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/largetable"
	"github.com/claimonce/claimonce/localstack/awstest"
)

func TestPurgePreviewsAndDeletesOnlyExpiredRecords(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for i := range 5 {
			h.seed(fmt.Sprint("k", i), false, nil)
		}
		time.Sleep(30 * 24 * time.Hour)
		h.seed("young", false, nil)
		items := func() int { return len(h.server.Items("claimonce")) }
		if out := h.exec("purge", 0); !strings.Contains(out, "5 expired") || items() != 6 {
			t.Errorf("got %q and %d items, want 5 reported as expired and none deleted", out, items())
		}
		remove := h.server.Inject(awstest.FailBefore("DeleteItem", 400, "AccessDeniedException"))
		h.exec("purge --yes", exitFailed)
		remove()
		if out := h.exec("purge --yes", 0); !strings.Contains(out, "5 deleted") || items() != 1 {
			t.Errorf("got %q and %d items, want all but one deleted", out, items())
		}
	})
}

// fillPages writes eight records that are large enough to span three 1 MB scan pages.
func (h *harness) fillPages() {
	h.t.Helper()
	for i := range 8 {
		_, err := dedupetest.Do(h.t.Context(), h.dedupeClient(dedupe.Config{MaxResultBytes: 350 << 10}),
			keyOf(fmt.Sprint("k", i)), []byte("1"),
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{Body: basetest.IncompressibleBytes(300 << 10)}, nil
			})
		if err != nil {
			h.t.Fatal(err)
		}
	}
}

// runWithFailingScan runs a command whose scan fails after the first page.
func (h *harness) runWithFailingScan(line string) string {
	h.t.Helper()
	second := awstest.FailBefore("Scan", 400, "AccessDeniedException")
	second.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), "ExclusiveStartKey") }
	defer h.server.Inject(second)()
	return h.exec(line, exitFailed)
}

// An interrupted purge prints its position so that the next run can resume from there.
func TestInterruptedPurgeResumesWhereItStopped(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		time.Sleep(30 * 24 * time.Hour)
		out := h.runWithFailingScan("purge --yes")
		_, from, ok := strings.Cut(out, "continue with ")
		if !ok {
			t.Fatalf("got %q, want instructions for resuming", out)
		}
		h.exec("purge --yes "+strings.TrimSpace(from), 0)
		if n := len(h.server.Items("claimonce")); n != 0 {
			t.Errorf("%d items are left, want none", n)
		}
	})
}

// growTable adds the given number of synthetic completed refunds to the table, plus a real one that serves as their
// template.
func (h *harness) growTable(records int64) {
	h.t.Helper()
	h.large = largetable.New(h.server.Client().Transport)
	_, err := dedupetest.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), keyOf(largetable.TemplateID), []byte("1"),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				return "re_" + largetable.TemplateID, nil
			})
		})
	basetest.Must(h.t, err)
	h.large.SetRecordCount(records)
}

// interruptAfter runs a command, interrupts it after d, and returns its standard error.
func (h *harness) interruptAfter(d time.Duration, line string) string {
	h.t.Helper()
	ctx, cancel := context.WithCancel(h.t.Context()) // Unlike Ctrl-C, a deadline would let the command plan ahead.
	defer cancel()
	time.AfterFunc(d, cancel)
	code, _, stderr := h.runIn(ctx, line)
	if code != exitInterrupted {
		h.t.Fatalf("claimonce %s: exit %d, want an interruption\n%s", line, code, stderr)
	}
	return stderr
}

// scanningCommands returns the commands that read the whole table, with their exit codes after fillPages.
func (h *harness) scanningCommands() map[string]int {
	h.input = "reference,id\n"
	return map[string]int{
		"compare -o refund -": exitRejected, "list --state failed": exitOK, "inspect hash:0 --scan": exitNotFound,
		"export " + filepath.Join(h.t.TempDir(), "all.csv"): exitOK,
	}
}

func TestLargeScanPrintsTimeAndCostEstimateFirst(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.growTable(500_000_000)
		for line := range h.scanningCommands() {
			wantTexts(t, h.interruptAfter(time.Millisecond, line), "about 500000000 items", "time: 90m", "$3.23")
		}
	})
}

func TestScansSurviveFiveMinutesOfErrors(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		for line, code := range h.scanningCommands() {
			outage := awstest.FailBefore("Scan", 500, "InternalServerError")
			outage.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), "ExclusiveStartKey") }
			time.AfterFunc(5*time.Minute, h.server.Inject(outage))
			wantTexts(t, h.exec(line, code), "retrying a page")
		}
	})
}

func TestResumedParallelExportWritesEachRecordOnce(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		const records = 20_000
		h.growTable(records)
		h.large.SetReportedSize(400_000) // four segments
		path := filepath.Join(t.TempDir(), "all.csv")
		h.interruptAfter(150*time.Millisecond, "export --rate 0 "+path)
		h.interruptAfter(220*time.Millisecond, "export --rate 0 --resume "+path)
		h.wantText("export --resume "+path, "Wrote 20001 records")
		rows := slices.Sorted(strings.Lines(readFile(t, path)))
		basetest.WantEqual(t, "rows with header and template", len(rows), records+2)
		basetest.WantEqual(t, "distinct rows", len(slices.Compact(rows)), records+2)
		basetest.WantEqual(t, "parallel", h.large.Usage().MaxInFlight > 1, true)
	})
}

func TestScanUsesHalfOfTheTableReadLimit(t *testing.T) {
	const perRequest = `"BillingModeSummary":{"BillingMode":"PAY_PER_REQUEST"},`
	for billing, want := range map[string]string{
		`"ProvisionedThroughput":{"ReadCapacityUnits":250}`:             "time: 100m",
		perRequest + `"OnDemandThroughput":{"MaxReadRequestUnits":500}`: "time: 50m",
		perRequest + `"OnDemandThroughput":{"MaxReadRequestUnits":-1}`:  "time: 4m",
	} {
		withCLI(t, func(t *testing.T, h *harness) {
			h.rewriteResponse = func(header http.Header, body []byte) []byte {
				if !bytes.Contains(body, []byte("ItemCount")) {
					return body
				}
				header.Del("X-Amz-Crc32")
				return []byte(`{"Table":{"ItemCount":6000000,"TableSizeBytes":6144000000,` + billing + "}}")
			}
			wantTexts(t, h.exec("list --state failed", exitOK), want)
		})
	}
}
