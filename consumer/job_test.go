package consumer_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// failingJob makes the handler a Job that always returns err.
func (h *harness) failingJob(err error) {
	h.SetJobHandler(func(context.Context, order) error { return err })
}

func TestFailedJobIsDeadLetteredAndRunsAgainAfterRedrive(t *testing.T) {
	t.Parallel()
	for reason, failure := range map[string]error{
		deadletter.Permanent: dedupe.Permanent(errBroken), deadletter.Exhausted: errPlain,
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.failingJob(failure)
			h.Queue.Send(message("k", `{}`))
			h.RunWorkerFor(time.Hour)
			if got := h.WantDeadLetter("m-k", reason).Detail; !strings.HasSuffix(got, "to run it again") {
				t.Errorf("got %q, want the advice to redrive it", got)
			}
			h.failingJob(nil)
			h.Queue.Redrive()
			h.RunWorkerFor(time.Minute)
			h.WantState("k", store.StateCompleted)
		})
	}
}

func TestJobUsesTenantAttributeByDefault(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ *testing.T, h *harness) {
		h.failingJob(nil)
		for i, tenant := range []string{"acme", "zenith", "acme"} {
			m := message("k", `{}`)
			m.ID += strconv.Itoa(i)
			m.Attributes = append(m.Attributes, workertest.MessageAttribute("tenant", tenant))
			h.Queue.Send(m)
		}
		h.RunWorkerFor(time.Minute)
		h.WantRuns("k", 2)
		h.WantQueueEmpty()
	})
}

func TestIndexIsOptionalOnlyIfAllRoutesAreAtLeastOnceJobs(t *testing.T) {
	t.Parallel()
	nothing := consumer.Job(func(context.Context, order) error { return nil })
	mail := consumer.Route{Operation: "mail", Handler: nothing, Recovery: dedupe.AtLeastOnce()}
	wire := consumer.Route{Operation: "wire", Handler: nothing, Recovery: dedupe.AtMostOnce()}
	for _, c := range []struct {
		routes         []consumer.Route
		storeErr, want error
	}{
		{[]consumer.Route{mail}, store.ErrNoIndex, nil},
		{[]consumer.Route{mail, wire}, store.ErrNoIndex, store.ErrNoIndex},
		{[]consumer.Route{mail}, store.ErrMisconfigured, store.ErrMisconfigured},
	} {
		records := workertest.NewStore()
		records.CheckErr = c.storeErr
		worker, err := consumer.New(consumer.Config{
			Source: workertest.NewQueue(time.Minute), Store: records,
			Routes: c.routes, RoutingKey: consumer.KeyAttribute("Type"),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := worker.Check(t.Context()); !errors.Is(err, c.want) {
			t.Errorf("%d routes, %v: got %v, want %v", len(c.routes), c.storeErr, err, c.want)
		}
	}
}

// withoutDeadLetters is a queue that has no dead-letter queue.
type withoutDeadLetters struct{ queue.Source }

func (s withoutDeadLetters) Describe() queue.Capabilities {
	caps := s.Source.Describe()
	caps.NoDeadLetterQueue = true
	return caps
}

func TestJobWithoutDeadLetterQueueHasNoDefaultAttemptLimit(t *testing.T) {
	t.Parallel()
	const defaultAttempts = 50
	for name, c := range map[string]struct {
		err               error
		maxAttempts, runs int // If runs is 0, expect more than defaultAttempts.
	}{
		"default limit does not apply": {err: errPlain},
		"explicit MaxAttempts applies": {errPlain, defaultAttempts, defaultAttempts},
		"Permanent stops retries":      {dedupe.Permanent(errBroken), 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				log := h.captureLog()
				h.Source = withoutDeadLetters{h.Queue}
				h.Queue.Faults.DeadLetter = func(*queue.Message) error { return queue.ErrNoDeadLetterQueue }
				h.Config.Dedupe.MaxAttempts = c.maxAttempts
				h.Config.MaxBackoff = time.Second // Retries finish early, so no redelivery races with shutdown.
				h.failingJob(c.err)
				h.Queue.Send(message("k", `{}`))
				h.RunWorkerFor(13 * time.Minute)
				if got := h.Queue.UnsettledCount(); got != 1 {
					t.Errorf("got %d messages in the queue, want 1", got)
				}
				if c.runs == 0 {
					if got := h.RunCount("k"); got <= defaultAttempts {
						t.Errorf("got %d runs, want more than %d", got, defaultAttempts)
					}
					return
				}
				h.WantRuns("k", c.runs)
				returns := len(h.EventsFor("m-k")) - c.runs
				wantLines(t, log, "ERROR.*could not be dead-lettered", 1+returns)
			})
		})
	}
}
