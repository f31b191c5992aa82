package root_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// These tests ask inspect, without an audit trail, whether a refund was paid, when, and why it was late.

var timestampPattern = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:]+Z`)

// wantHistory checks the history that inspect prints. The timestamps are numbered in the order of time, from T1.
func (b *bank) wantHistory(id string, want ...string) {
	b.t.Helper()
	_, section, _ := strings.Cut(b.exec("inspect "+id, 0), "\nHistory:\n")
	section, _, _ = strings.Cut(section, "\n\n")
	times := slices.Compact(slices.Sorted(slices.Values(timestampPattern.FindAllString(section, -1))))
	section = timestampPattern.ReplaceAllStringFunc(section, func(at string) string {
		return fmt.Sprint("T", slices.Index(times, at)+1)
	})
	var got []string
	for line := range strings.Lines(section) {
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	if !slices.Equal(got, want) {
		b.t.Errorf("got the history\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// useLookup makes the worker search the bank. The first searches fail with the given errors.
func (b *bank) useLookup(failures ...error) {
	b.recovery = reconcile.Lookup(time.Minute, func(_ context.Context, q reconcile.Query) (string, bool, error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		if len(failures) > 0 {
			err := failures[0]
			failures = failures[1:]
			return "", false, err
		}
		return "re_1", slices.Contains(b.keys, q.DownstreamKey), nil
	}).WithMaxSearchLag(0)
}

// payWithinAnHour lets the worker pay order-1, which gets the given responses, and checks that it paid once.
func (b *bank) payWithinAnHour(responses ...error) {
	b.t.Helper()
	b.responses = responses
	b.enqueue("order-1", 1200)
	b.work(time.Hour)
	b.wantPaid(1200)
}

func TestFirstTrySuccessHasNoHistory(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.useLookup()
		b.order("order-1", 1200)
		b.wantHistory("order-1")
	})
}

func TestHistoryShowsThatTheAttemptWithTheLostResponsePaid(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.useLookup(errors.New("the search is down"))
		b.payWithinAnHour(errResponseLost)
		b.wantHistory("order-1",
			"T1 the attempt of T1 failed in the step refund, and may have taken effect: "+errResponseLost.Error(),
			"T2 the previous lookup gave no answer; the worker's log has the cause",
			"T2 a lookup found that the step refund took effect in the attempt of T1")
	})
}

func TestHistoryShowsThatTheRetryPaidAfterNotFound(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.useLookup()
		b.payWithinAnHour(errors.New(`Post "https://b.example/secret": 502`), nil)
		b.wantHistory("order-1",
			`T1 the attempt of T1 failed in the step refund, and may have taken effect: Post "https://b.example": 502`,
			"T2 a lookup did not find the step refund, so it could run again",
			"T3 the step refund took effect in the attempt of T3")
	})
}

func TestHistoryShowsTheStartAndEndOfAnOutage(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.useLookup()
		down := dedupe.RetryAfter(dedupe.Unavailable(errors.New("503")), time.Minute)
		b.payWithinAnHour(append(slices.Repeat([]error{down}, 12), nil)...)
		b.wantHistory("order-1",
			"T1 the attempt of T1 found the provider unavailable: 503",
			"entries omitted here: 10",
			"T2 the attempt of T2 found the provider unavailable: 503",
			"T3 the attempt of T3 finished the operation")
	})
}

func TestHistoryShowsAnOperatorsDecision(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("order-1", 1200, errors.New("502"))
		time.Sleep(time.Hour)
		b.exec("allow-retry order-1 --reason ticket-7 --yes", 0)
		time.Sleep(time.Minute)
		b.redriveAll(0)
		b.wantHistory("order-1",
			"T1 the attempt of T1 failed in the step refund, and may have taken effect: 502",
			"T2 the operator ann allowed a retry: ticket-7",
			"T3 the step refund took effect in the attempt of T3")
	})
}

func TestExportShowsTheHistoryAndCanBeImported(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.useLookup()
		b.payWithinAnHour(errResponseLost)
		b.tenant = "" // Only an export of all tenants can be imported.
		path := filepath.Join(t.TempDir(), "refunds.jsonl")
		b.exec("export -o refund --unfinished "+path, 0)
		wantTexts(t, readFile(t, path), `"events":[{"at":`, `"event":"lookup_found"`)
		b.exec("export "+path+".csv", 0)
		export := readFile(t, path+".csv")
		wantTexts(t, export, ",history\n", " a lookup found that the step refund took effect")
		basetest.WantEqual(t, "an error without --result", strings.Contains(export, "was lost"), false)
		b.exec("export --result "+path+".full.csv", 0)
		wantTexts(t, readFile(t, path+".full.csv"), errResponseLost.Error())
		b.loseRecord("order-1")
		b.exec("import --skip-name-check --reason restore --yes "+path, 0)
		b.order("order-1", 1200)
		basetest.WantEqual(t, "payments", len(b.paid), 1)
	})
}

func TestRedactErrorsKeepsErrorTextOutOfTheHistory(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Dedupe.RedactErrors = true
		}
		b.payWithinAnHour(dedupe.NotCommitted(errors.New("no card for Jane Roe")), nil)
		b.wantHistory("order-1",
			"T1 the attempt of T1 failed: hidden by RedactErrors", "T2 the attempt of T2 finished the operation")
	})
}
