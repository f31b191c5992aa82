package outage_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/outage"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// A countedProcess feeds attempts to a counter, a second apart.
type countedProcess struct {
	counters outage.BurstCounters
	now      time.Time
	attempts int
}

// play counts one attempt for each character, and returns the burst:
//
//	.  a success                          x  an unknown outcome    f  the same in the step "fee"
//	R  a payment from noon now succeeds   r  it is unknown again   u  Unavailable
//	n  it is unknown in a new step        U  it finds the provider unavailable
//	s  the first payment is unknown again z  a success that returns its downstream key
//	o  a payment of two minutes ago is unknown again
//	Z  like R, but it returns its downstream key
//	q  like z, but it sends no request
//	D  like R, but it is declined         d  a new payment is declined
//	-  no attempt, but three minutes pass
func (p *countedProcess) play(script string) outage.Burst {
	if p.counters == nil {
		p.counters, p.now = outage.BurstCounters{}, cmp.Or(p.now, noon)
	}
	for _, c := range script {
		if p.now = p.now.Add(time.Second); c == '-' {
			p.now = p.now.Add(3 * time.Minute)
			continue
		}
		p.attempts++
		claimed := store.Record{
			Key: store.Key{ID: fmt.Sprint(p.attempts)}, CreatedAt: p.now, Lease: store.Lease{ClaimedAt: p.now},
			Recovery: store.Recovery{Mode: store.RerunUnlessStarted, MaxLatency: time.Minute},
		}
		if c == 's' {
			claimed.Key.ID, c = "1", 'r'
		}
		if strings.ContainsRune("rRnUZD", c) {
			claimed.CreatedAt, claimed.UnknownEffect = noon, store.UnknownEffectOpen
			claimed.Steps = []store.Step{{Name: "pay/1", State: store.StepUnknown}}
		}
		if c == 'o' {
			claimed.CreatedAt, claimed.UnknownEffect, c = p.now.Add(-2*time.Minute), store.UnknownEffectOpen, 'r'
			claimed.Steps = []store.Step{{Name: "pay/1", State: store.StepUnknown}}
		}
		ended := claimed
		switch c {
		case '.', 'R', 'z', 'Z', 'q':
			ended.State, ended.Steps = store.StateCompleted, []store.Step{{Name: "pay/1", State: store.StepCompleted}}
			ended.Steps[0].ProviderID = "re_1"
			if c == 'z' || c == 'Z' || c == 'q' {
				ended.Steps[0].ProviderID = ended.DownstreamKey("pay/1", 0)
			}
		case 'x', 'r':
			ended.State, ended.Steps = store.StateUnknown, []store.Step{{Name: "pay/1", State: store.StepUnknown}}
		case 'D':
			ended.State, ended.ReasonCode = store.StateUnknown, rules.ReasonDeclineUnconfirmed
			ended.Steps = []store.Step{{Name: "pay/1", State: store.StepUnknown, DeclineReason: "no funds"}}
		case 'd':
			ended.State, ended.Steps = store.StateFailed, []store.Step{{Name: "pay/1", State: store.StepDeclined}}
		case 'n':
			ended.State, ended.Steps = store.StateUnknown, []store.Step{{Name: "pay/2", State: store.StepUnknown}}
		case 'f':
			ended.State, ended.Steps = store.StateUnknown, []store.Step{{Name: "fee", State: store.StepUnknown}}
		}
		attempt := outage.Attempt{
			Claimed: &claimed, Ended: &ended, Unavailable: c == 'u' || c == 'U', SentNoRequest: c == 'q',
		}
		p.counters.Count(attempt, p.now, pace)
	}
	return p.counters.Of("pay").Burst
}

func TestBurstNeedsFivePaymentsAndATenthOfTheCallsOrARun(t *testing.T) {
	t.Parallel()
	busy := strings.Repeat(".", 200)
	for script, want := range map[string]bool{
		"xxxx":                                 false,
		"xxxxx":                                true,
		"rrrrr":                                true, // Their first attempts were in other processes.
		"xsssssssss":                           false,
		"nnnnn":                                true,
		"uuuuuuuuuu":                           false,
		"xxxx-----------x":                     false,
		strings.Repeat("x.......", 6):          true,
		strings.Repeat("x...............", 50): false,
		busy + "xxxxx":                         true, // Twenty blocked groups make too few calls to reach a tenth.
		"." + strings.Repeat("xzzzzzzzzzzzzzzz", 50): false, // One of two providers has no ids.
		busy + strings.Repeat("x.", 8):               true,
	} {
		if got := new(countedProcess).play(script).IsOpen(); got != want {
			t.Errorf("%s: got a burst: %v, want %v", script, got, want)
		}
	}
}

func TestFailedRetryIsABurstIfAnotherPaymentFailedAndNoneSucceedsForAWhile(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]bool{
		"xx-s":   true, // Two ordered groups make no other calls.
		".-x-o":  true, // The first attempt was in another process.
		"x-s-s":  false,
		"xx.-s":  false,
		".xo":    false, // Two failures in a row are common among thousands of calls.
		"xx.-os": true,  // One answer in an outage only delays the burst.
		"x.x-zs": true,
	} {
		if got := new(countedProcess).play(script).IsOpen(); got != want {
			t.Errorf("%s: got a burst: %v, want %v", script, got, want)
		}
	}
}

func TestControlsAreTheSuccessesAroundTheEndOfTheBurst(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]string{
		"xxxxx....":      "[] [6 7 8] []",
		"xxxxx.x.x..x.":  "[6 8] [13] []", // 10 and 11 may have come after the outage.
		".xxxxxzxzxz":    "[] [] []",      // They owed nothing, so no lookup can find them.
		".xxxxx-Z":       "[] [] [7]",     // A retry after an unknown outcome has called the provider.
		"xxxxxzxzxz":     "[6 8] [10] []", // The provider has no ids.
		"xxxxxR":         "[] [] []",      // The burst is not over, so this may be a healthy bank's retry.
		"xxxxx.-R":       "[] [6] [7]",
		"xxxxxf.":        "[] [7] []",
		"xfffff.":        "[] [] []", // Only the other step has a burst.
		"xxxxx-RRRR":     "[] [] [6 7 8]",
		"xxxxx-RRR-R":    "[] [] [7 8 9]", // An operator's retry replaces a control that stays invisible.
		"xxxxx.-R--xxxx": "[] [] []",
		"xxxxxqxqxqx":    "[] [] []", // These payments may have owed nothing.
	} {
		b := new(countedProcess).play(script)
		if got := fmt.Sprint(idsOf(b.During), idsOf(b.After), idsOf(b.Retried)); got != want {
			t.Errorf("%s: got %s during, after and retried, want %s", script, got, want)
		}
	}
}

func idsOf(controls []outage.Control) (ids []string) {
	for _, c := range controls {
		ids = append(ids, c.Key.ID)
	}
	return ids
}

func TestFailureProlongsTheBurstOnlyIfManyCallsFailOrNoneSucceeds(t *testing.T) {
	t.Parallel()
	for script, prolongs := range map[string]bool{
		"xxxxx-r": true, "xxxxx-u": true, "xxxxx.-x": true,
		"xxxxx-U":                                false, // Otherwise a probe that meets a rate limit could never count.
		"xxxxx.-r":                               false, // These payments may never succeed.
		"xxxxx" + strings.Repeat(".", 100) + "x": false,
	} {
		p := new(countedProcess)
		if got := p.play(script).Last.Equal(p.now); got != prolongs {
			t.Errorf("%s: got a longer burst: %v, want %v", script, got, prolongs)
		}
	}
}

func TestClearedBurstResumesOnlyIfManyCallsFailAgain(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]bool{"x": false, "rrrr": false, "rrrrr": true} {
		p := new(countedProcess)
		b := p.play("xxxxxxxxxx.-R")
		p.counters.Of("pay").Learn(b.WithShown(b.Retried[0], pace), pace)
		if got := p.play(script).IsOpen(); got != want {
			t.Errorf("%s: got an open burst: %v, want %v", script, got, want)
		}
	}
}

func TestSearchIsBelievedOnceFiveProbesInARowAreDeclined(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]outage.Verdict{
		"xxxxx-DDDD-":   outage.Probe,
		"xxxxx-DDDDD":   outage.Believe,
		"fffff-DDDDD":   outage.Believe, // The other step's burst holds the payments.
		"xxxxx-ddddd-":  outage.Probe,
		"xxxxx-DDDrDD-": outage.Probe, // The provider has failed again.
	} {
		p, rec := new(countedProcess), unknownAtNoon(t)
		p.play(script)
		rec.Steps[0].Name = "pay/1"
		all := p.counters.Bursts()
		if got, _ := all[all.StepToJudge(rec, pace)].Judge(rec, p.now, pace); got != want {
			t.Errorf("%s: got verdict %d, want %d", script, got, want)
		}
	}
}

func TestBurstsMergeInEitherOrder(t *testing.T) {
	t.Parallel()
	first := new(countedProcess).play("xxxxx.x.x.-R").WithProbe(minute(3), pace)
	second := (&countedProcess{now: minute(2), attempts: 100}).play("xxxxx.")
	got := first.Merge(second, pace)
	if other := second.Merge(first, pace); !reflect.DeepEqual(got, other) {
		t.Errorf("got %+v and %+v, want the same", got, other)
	}
	if !got.Since.Equal(first.Since) || !got.Last.Equal(second.Last) || !reflect.DeepEqual(got.Merge(got, pace), got) {
		t.Errorf("got %+v, want one burst that spans both", got)
	}
}

// The processes of every release share this JSON, so a field must never be renamed or dropped.
func TestSharedRecordOfFormat11OpensWhole(t *testing.T) {
	t.Parallel()
	const at, key = `"2026-01-01T12:00:00Z"`, `{"Tenant":"acme","Operation":"refund","ID":"order-17"}`
	const control = `{"key":` + key + `,"step":"pay/1","at":` + at + `,"is_retry":true}`
	const stored = `{"pay":{"since":` + at + `,"last":` + at + `,"failed_at":` + at + `,"during":[` + control +
		`],"after":[` + control + `],"retried":[` + control + `],"recent":` + control + `,"shown_during":` + at +
		`,"shown":` + at + `,"cleared":` + at + `,"refuted":[` + at + `],"probes":[` + at + `],"has_ids":true}}`
	var bursts outage.Bursts
	basetest.Must(t, json.Unmarshal([]byte(stored), &bursts))
	written, err := json.Marshal(bursts)
	basetest.Must(t, err)
	basetest.WantEqual(t, "the record", string(written), stored)
}
