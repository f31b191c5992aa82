//go:build long

package root_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/largetable"
	"github.com/claimonce/claimonce/store"
)

const (
	targetRecords = 500_000_000
	targetTime    = 2 * time.Hour
	// recordsPerLine is the ratio of records to statement lines when two daily statements are compared with a month of
	// records.
	recordsPerLine = 15
)

// This benchmark is written as a test because only tests can use fake time. Fake time does not account for CPU time, so
// use -cpuprofile to measure that. In the profile, the serial work appears under tablescan.(*run).receive and the
// overhead of the synthetic table under largetable.
func TestCompareAndExportKeepUpWithALargeTable(t *testing.T) {
	if basetest.Race {
		basetest.SkipToJob(t, "release/bench", "too slow under the race detector")
	}
	for _, command := range []string{"compare", "jsonl", "csv"} {
		for _, records := range []int64{400_000, 1_200_000, targetRecords} {
			t.Run(fmt.Sprint(command, "/", records), func(t *testing.T) {
				withCLI(t, func(t *testing.T, h *harness) {
					h.growTable(records)
					took := h.timeScan(h.nightlyCommand(command, records), records)
					used := h.large.Usage()
					scaled := time.Duration(float64(took) / float64(used.Records) * targetRecords).Round(time.Minute)
					t.Logf("%d records in %v with %d readers; 500 million take %v",
						used.Records, took, used.MaxInFlight, scaled)
					if scaled > targetTime {
						t.Errorf("want at most %v", targetTime)
					}
				})
			})
		}
	}
}

// timeScan runs a scanning command and returns the elapsed time. On a table of the target size, it uses the default
// rate and interrupts the scan after a few seconds. A smaller table is read in full at the same rate.
func (h *harness) timeScan(line string, records int64) time.Duration {
	began := time.Now()
	if records == targetRecords {
		h.interruptAfter(5*time.Second, line)
	} else {
		h.exec(line+" --rate 92593", exitOK)
		basetest.WantEqual(h.t, "records read", h.large.Usage().Records, records)
	}
	return time.Since(began)
}

// nightlyCommand returns the command line for a nightly compare or export. The export writes every record, which is the
// most expensive case.
func (h *harness) nightlyCommand(command string, records int64) string {
	if command != "compare" {
		return "export --result " + filepath.Join(h.t.TempDir(), "all."+command)
	}
	var statement strings.Builder
	statement.WriteString("reference,id\n")
	for n := int64(0); n < min(records, 1_200_000); n += recordsPerLine {
		id := largetable.SyntheticRecordID(n)
		fmt.Fprintf(&statement, "%s,re_%s\n", store.Record{Key: keyOf(id)}.DownstreamKey("pay", 0), id)
	}
	h.input = statement.String()
	time.Sleep(3 * day)
	// All synthetic records have the same timestamp. Start the period just after it, so that a statement line is
	// allowed for each record but not required.
	return "compare -o refund --from 2000-01-01T00:30:00Z --to 2000-01-03 -"
}
