package adaptertest

import (
	"context"
	"time"
)

// capabilityCases checks the optional capabilities that a source reports in Describe, such as Window, its recommended
// retention for idempotency keys. It also checks that an abandoned message (neither acked nor nacked) is redelivered.
func capabilityCases() []contractCase {
	return []contractCase{
		{
			"max redelivery", "MaxRedeliveryAge is the maximum age at which a message can be redelivered",
			testMaxRedeliveryAge,
		},
		{"check", "Check succeeds on a healthy queue and does not consume any messages", testCheckConsumesNothing},
		{"last poll", "LastPoll is when the broker last responded, even with no message", testLastPoll},
		{"window", "the recommended Window is positive and is known without a broker call", testDefaultDedupeWindow},
		{"abandon", "an abandoned message is not lost", testAbandonLosesNothing},
	}
}

func testMaxRedeliveryAge(t *caseRunner) {
	w := t.newWorker()
	caps := w.Describe()
	t.skipUnless(caps.MaxRedeliveryAge != nil, "the source has no MaxRedeliveryAge")
	var got time.Duration
	err := w.callWithTimeout("max redelivery", func(ctx context.Context) (err error) {
		got, err = caps.MaxRedeliveryAge(ctx)
		return err
	})
	if want := t.harness.MaxRedeliveryAge; err != nil || got <= 0 || want != 0 && got != want {
		t.Errorf("got %v and %v, want %v (0 means any positive duration)", got, err, want)
	}
}

func testCheckConsumesNothing(t *caseRunner) {
	w := t.newWorker()
	caps := w.Describe()
	t.skipUnless(caps.Check != nil, "the source has no Check")
	id := t.send("body")[0]
	if err := w.callWithTimeout("check", caps.Check); err != nil {
		t.Errorf("check: %v", err)
	}
	m := t.newWorker().receiveOne()
	if m.ID != id || m.ReceiveCount > 1 {
		t.Errorf("got %s, received %d times, want %s untouched by the check", m.ID, m.ReceiveCount, id)
	}
}

func testLastPoll(t *caseRunner) {
	w := t.newWorker()
	caps := w.Describe()
	t.skipUnless(caps.LastPoll != nil, "the source has no LastPoll")
	if got := caps.LastPoll(); !got.IsZero() {
		t.Errorf("got %v before anything was received, want zero", got)
	}
	before := time.Now()
	t.send("body")
	w.ack(w.receiveOne())
	respondedAt := caps.LastPoll()
	if respondedAt.Before(before) || respondedAt.After(time.Now()) {
		t.Errorf("got LastPoll %v after a receive, want a time between %v and now", respondedAt, before)
	}
	idle := t.harness.maxPollTime()
	if idle <= 0 {
		return // without MaxPollTime, there is no deadline to check
	}
	before = time.Now()
	w.wantNoMessageFor(idle + callTimeout)
	if got := caps.LastPoll(); !got.After(before) {
		t.Errorf("got LastPoll %v after polling an empty queue, want later than %v; "+
			"otherwise an idle queue looks like an unresponsive broker", got, before)
	}
}

func testDefaultDedupeWindow(t *caseRunner) {
	got := t.newWorker().Describe().Window
	t.skipUnless(got != 0, "the source does not recommend a Window")
	if got < 0 {
		t.Errorf("got %v, want a positive window", got)
	}
}

func testAbandonLosesNothing(t *caseRunner) {
	w := t.newWorker()
	id := t.send("body")[0]
	m := w.receiveOne()
	if err := w.callWithTimeout("abandon", func(ctx context.Context) error { return w.Abandon(ctx, m) }); err != nil {
		t.Errorf("abandon: %v", err)
	}
	w.close()
	if again := t.newWorker().receiveOne(); again.ID != id {
		t.Errorf("got %s, want %s, which was abandoned", again.ID, id)
	}
}
