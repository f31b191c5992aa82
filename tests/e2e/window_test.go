package e2e_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// The window is 15 minutes, but a message can be redelivered for 4 days, or redriven from the dead-letter queue for 14.
// The worker refuses to start and explains why.
// Reported elsewhere: records expired before the last duplicate arrived. https://github.com/hookdeck/outpost/issues/539
func TestShortWindowIsRejected(t *testing.T) {
	for name, c := range map[string]struct {
		dead string // retention of the dead-letter queue in seconds
		want []string
	}{
		"dead-letter queue has the longer retention": {
			"1209600",
			[]string{"window of 15m0s", "longest redelivery of 14 days", "margin of 5s", "= 14 days and 10s"},
		},
		"queue has the longer retention": {
			"60", []string{"window of 15m0s", "longest redelivery of 4 days", "= 4 days and 10s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.aws.set(h.aws.dead, "MessageRetentionPeriod", c.dead)
				h.Config.Dedupe.Window = 15 * time.Minute
				h.aws.sendKeyed("k", `{"amount":1}`)
				err := h.NewConsumer().Run(t.Context())
				if !errors.Is(err, queue.ErrMisconfigured) {
					t.Errorf("got %v, want a configuration error", err)
				}
				for _, want := range append(c.want, "raise Dedupe.Window, and don't rewind", "#window-is-too-short") {
					if err == nil || !strings.Contains(err.Error(), want) {
						t.Errorf("got %v, want it to contain %q", err, want)
					}
				}
				if n := h.aws.server.CallCount("ReceiveMessage"); n != 0 {
					t.Errorf("%d receives, want none", n)
				}
				h.WantNoRunsOrStoreCalls()
			})
		})
	}
}

func (c *fakeAWS) set(url, name, v string) {
	c.t.Helper()
	in := &sqs.SetQueueAttributesInput{QueueUrl: &url, Attributes: map[string]string{name: v}}
	if _, err := c.sqs.SetQueueAttributes(c.t.Context(), in); err != nil {
		c.t.Fatal(err)
	}
}

// shortWindow configures a 15-minute window with AcceptShortWindow, and returns the worker's log.
func (h *harness) shortWindow() *logBuffer {
	log := &logBuffer{}
	h.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
	h.Config.Dedupe.Window, h.Config.AcceptShortWindow = 15*time.Minute, "copies are harmless here"
	return log
}

// With AcceptShortWindow set, the worker starts and logs the justification. A duplicate that is delivered 20 minutes
// after it was sent is dead-lettered as too old instead of running again.
func TestAcceptShortWindowDeadLettersLateDuplicate(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		log := h.shortWindow()
		h.aws.sendKeyed("k", `{"amount":1}`)
		late := h.aws.sendKeyed("k", `{"amount":1}`)
		h.aws.hide(t, late, 20*time.Minute)
		w := h.StartWorker()
		elapse(10 * time.Minute)
		h.WantRuns("k", 1)
		elapse(15 * time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		e := h.FirstEvent(late)
		if e.Reason != deadletter.OlderThanWindow || e.Disposition != queue.DeadLettered ||
			!errors.Is(e.Err, dedupe.ErrOlderThanWindow) {
			t.Errorf("got %+v for the late copy, want it dead-lettered as too old", e)
		}
		detail := h.aws.wantDead(deadletter.OlderThanWindow, `{"amount":1}`).Attributes["Claimonce-Detail"]
		for _, want := range []string{"2000-01-01T00:00:00Z", "14m50s"} {
			if !strings.Contains(detail, want) {
				t.Errorf("got detail %q, want %q in it", detail, want)
			}
		}
		got := log.String()
		if !strings.Contains(got, `reason="copies are harmless here"`) ||
			!strings.Contains(got, "longest_redelivery=\"14 days\"") {
			t.Errorf("the override is not logged with its reason: %s", got)
		}
	})
}

// hide makes a message invisible for d, as if a worker had received it and then crashed.
func (c *fakeAWS) hide(t *testing.T, id string, d time.Duration) {
	t.Helper()
	for {
		out, err := c.sqs.ReceiveMessage(t.Context(), &sqs.ReceiveMessageInput{
			QueueUrl: &c.queue, MaxNumberOfMessages: 10, VisibilityTimeout: 1,
		})
		if err != nil || len(out.Messages) == 0 {
			t.Fatalf("message %s was not received: %v", id, err)
		}
		for _, m := range out.Messages {
			timeout := int32(0)
			if *m.MessageId == id {
				timeout = int32(d / time.Second)
			}
			in := &sqs.ChangeMessageVisibilityInput{
				QueueUrl: &c.queue, ReceiptHandle: m.ReceiptHandle, VisibilityTimeout: timeout,
			}
			if _, err := c.sqs.ChangeMessageVisibility(t.Context(), in); err != nil {
				t.Fatal(err)
			}
			if timeout > 0 {
				return
			}
		}
	}
}

// The window starts at completion, not at the claim. With a 10-minute handler and a 15-minute window, a duplicate is
// therefore still recognized 20 minutes after the claim.
func TestWindowStartsAtCompletion(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.shortWindow()
		h.Handle = workertest.SlowHandler(10 * time.Minute)
		began := time.Now()
		h.aws.sendKeyed("k", `{"amount":1}`)
		w := h.StartWorker()
		elapse(20 * time.Minute)
		rec := h.aws.wantState(keyOf("k"), store.StateCompleted)
		if rec.ExpiresAt.Before(began.Add(25 * time.Minute)) {
			t.Errorf("the record expires %v after the claim, want at least 25m (10m handler + 15m window)",
				rec.ExpiresAt.Sub(began))
		}
		copied := h.aws.sendKeyed("k", `{"amount":1}`)
		elapse(time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		if e := h.FirstEvent(copied); !e.Skipped {
			t.Errorf("got %+v for the copy, want it replayed", e)
		}
	})
}

// A message's age is measured from when it was sent, so it includes the queue's delivery delay.
func TestMessageAgeIncludesDeliveryDelay(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.set(h.aws.queue, "DelaySeconds", "900")
		h.shortWindow()
		id := h.aws.sendKeyed("k", `{"amount":1}`)
		w := h.StartWorker()
		elapse(16 * time.Minute)
		w.Stop()
		h.WantNoRunsOrStoreCalls()
		if e := h.FirstEvent(id); e.Reason != deadletter.OlderThanWindow {
			t.Errorf("got %+v, want it rejected as too old because 15 minutes exceeds the window minus its margins", e)
		}
	})
}

// A redriven dead letter keeps its age, although SQS gives it a new timestamp.
func TestRedrivenDeadLetterKeepsItsAge(t *testing.T) {
	for name, c := range map[string]struct {
		after  time.Duration
		accept string
		runs   int
	}{
		"within the window":               {28 * 24 * time.Hour, "", 1},
		"too old":                         {29 * 24 * time.Hour, "", 0},
		"too old but explicitly accepted": {29 * 24 * time.Hour, "checked by hand", 1},
	} {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.Config.AcceptOlderThanWindow = c.accept
				h.Config.Tenant = consumer.TenantAttribute("Tenant") // This mistake dead-letters the message.
				h.aws.sendKeyed("k", `{"amount":1}`)
				h.RunWorkerFor(time.Minute)
				h.WantNoRunsOrStoreCalls()
				dead := h.aws.takeDead(t)
				h.Config.Tenant = consumer.TenantSource{}
				elapse(c.after)
				if _, err := h.aws.sqs.SendMessage(t.Context(), &sqs.SendMessageInput{
					QueueUrl: &h.aws.queue, MessageBody: dead.Body, MessageAttributes: dead.MessageAttributes,
				}); err != nil {
					t.Fatal(err)
				}
				w := h.StartWorker()
				elapse(time.Minute)
				w.Stop()
				h.WantRuns("k", c.runs)
				h.wantTooOld(w, c.accept != "")
				if c.runs == 0 {
					h.aws.wantDead(deadletter.OlderThanWindow, `{"amount":1}`)
				}
			})
		})
	}
}

// wantTooOld checks whether the last event and the worker's counts report a delivery that was accepted despite being
// too old.
func (h *harness) wantTooOld(w *worker, want bool) {
	h.T.Helper()
	if got := w.Counts().TooOld; (got == 1) != want || got > 1 {
		h.T.Errorf("got a TooOld count of %d, want one delivery counted: %v", got, want)
	}
	h.Mu.Lock()
	defer h.Mu.Unlock()
	if e := h.Events[len(h.Events)-1]; e.TooOld != want {
		h.T.Errorf("got %+v, want TooOld to be %v", e, want)
	}
}

// takeDead removes the only message from the dead-letter queue and returns it.
func (c *fakeAWS) takeDead(t *testing.T) types.Message {
	t.Helper()
	out, err := c.sqs.ReceiveMessage(t.Context(),
		&sqs.ReceiveMessageInput{QueueUrl: &c.dead, MessageAttributeNames: []string{"All"}})
	if err != nil || len(out.Messages) != 1 {
		t.Fatalf("got %+v, %v, want one dead letter", out, err)
	}
	in := &sqs.DeleteMessageInput{QueueUrl: &c.dead, ReceiptHandle: out.Messages[0].ReceiptHandle}
	if _, err := c.sqs.DeleteMessage(t.Context(), in); err != nil {
		t.Fatal(err)
	}
	return out.Messages[0]
}
