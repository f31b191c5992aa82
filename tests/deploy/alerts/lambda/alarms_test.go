package lambda_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/tests/internal/alarmtest"
)

// A deployment simulates what the Terraform module deploys: a function, its event source mapping, its schedule and all
// alarms.
type deployment struct {
	*harness

	f       function
	alarms  map[string]alarmtest.Alarm
	metrics alarmtest.SamplesByMetric
	queue   alarmtest.SQSMetricsPublisher
	sent    int

	traffic               func(minute int) []string // returns the ids of the refunds to send in the given minute
	noMapping, noSchedule bool
}

func newDeployment(t *testing.T, h *harness) *deployment {
	t.Helper()
	h.change = func(c *consumer.Config) { c.Reconciler.ScanInterval = reconcile.NeverScan }
	s := &deployment{
		harness: h, metrics: alarmtest.SamplesByMetric{},
		alarms:  alarmtest.ReadTerraformAlarms(t, "function_alarms.tf"),
		queue:   alarmtest.SQSMetricsPublisher{Server: h.server, Name: queueName, DeadLetters: deadLetters},
		traffic: every(2),
	}
	// The excluded alarms open tickets instead of paging.
	maps.Copy(s.alarms, alarmtest.ReadTerraformAlarms(t, "alarms.tf", "throttled", "dead_letters", "new_dead_letters"))
	s.f = h.process()
	return s
}

// every returns a traffic pattern that sends one refund at the given interval, starting at minute 0.
func every(minutes int) func(int) []string {
	return func(minute int) []string {
		if minute%minutes != 0 {
			return nil
		}
		return []string{fmt.Sprint("refund-", time.Now().Unix())}
	}
}

// deploy applies change on top of the current configuration and starts a new process.
func (s *deployment) deploy(change func(*consumer.Config)) {
	before := s.change
	s.change = func(c *consumer.Config) {
		before(c)
		change(c)
	}
	s.f = s.process()
}

// run simulates the given number of minutes and returns the alarms that fired.
func (s *deployment) run(minutes int) (fired []string) {
	began := time.Now()
	for minute := range minutes {
		ids := s.traffic(minute)
		s.send(ids...)
		s.sent += len(ids)
		if minute%5 == 0 && !s.noSchedule {
			_ = s.invoke(s.f, schedule)
		}
		s.serveUntil(began.Add(time.Duration(minute+1) * time.Minute))
		s.queue.Publish(s.metrics, s.sent)
		s.log.Publish(s.metrics, "refund")
		for name, alarm := range s.alarms {
			if alarm.Fires(s.metrics, time.Now()) && !slices.Contains(fired, name) {
				fired = append(fired, name)
			}
		}
	}
	return fired
}

func (s *deployment) serveUntil(end time.Time) {
	visible := func(m awstest.Message) bool { return !m.VisibleAt.After(time.Now()) }
	for time.Now().Before(end) {
		if !s.noMapping && slices.ContainsFunc(s.server.Messages(queueName), visible) {
			s.queue.DeleteAgain(s.deliver(s.f))
		}
		<-time.After(min(15*time.Second, time.Until(end)))
	}
}

// sendsReceipts configures each refund to send a receipt through the outbox.
func (s *deployment) sendsReceipts(c *consumer.Config) {
	receipts := s.makeQueue("receipts", nil)
	c.Dedupe.Sender = sqs.NewSender(sqs.SenderConfig{Client: s.client})
	c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, in refund) (string, error) {
		_ = outbox.Send(ctx, op, dedupe.OutboxMessage{To: receipts, Body: []byte(in.ID)})
		return dedupe.Step(ctx, op, "refund", func(ctx context.Context, key string) (string, error) {
			return s.pay(ctx, key, in)
		})
	})
}

// An incident is a failure injected into a healthy deployment. The listed alarms must fire within 30 minutes.
type incident struct {
	begin  func(*deployment)
	alarms string
}

func functionIncidents() map[string]incident {
	return map[string]incident{
		"the mapping is disabled":  {func(s *deployment) { s.noMapping = true }, "oldest_message"},
		"the schedule is disabled": {func(s *deployment) { s.noSchedule = true }, "no_reconcile"},
		"the function crashes at startup": {func(s *deployment) {
			s.f = func(context.Context, json.RawMessage) error { return errBank }
		}, "no_reconcile no_progress"},
		"a setting is wrong": {func(s *deployment) {
			s.deploy(func(c *consumer.Config) { c.Workers = -1 })
		}, "no_reconcile no_progress"},
		"the store is down": {func(s *deployment) {
			s.breakTable(awstest.FailBefore("", 500, "InternalServerError"))
		}, "operation_fails no_reconcile"},
		"IAM denies all writes while one refund is pending": {func(s *deployment) {
			s.traffic = every(1000)
			s.server.Inject(awstest.FailBefore("PutItem", 400, "AccessDeniedException"))
		}, "operation_fails"},
		"IAM denies the scheduled run's query": {func(s *deployment) {
			s.server.Inject(awstest.FailBefore("Query", 400, "AccessDeniedException"))
		}, "no_reconcile"},
	}
}

func operationIncidents() map[string]incident {
	return map[string]incident{
		"the provider is down while one refund is pending": {func(s *deployment) {
			s.traffic = every(1000)
			s.before = failWith(dedupe.Unavailable(errBank))
		}, "operation_fails"},
		"the provider is down, and duplicates are deleted": {func(s *deployment) {
			paid := s.bank.PaidReferences()[0]
			s.traffic = func(minute int) []string { return append(every(10)(minute), paid) }
			s.before = failWith(dedupe.Unavailable(errBank))
		}, "operation_fails"},
		"every message fails": {func(s *deployment) {
			s.before = failWith(dedupe.NotCommitted(errBank))
		}, "operation_fails"},
		"every handler times out": {func(s *deployment) { s.before = takes(time.Hour) }, "operation_fails"},
		"every message is malformed": {func(s *deployment) {
			s.traffic = func(int) []string { return []string{""} }
		}, "operation_fails function_rejects"},
		"one outcome is unknown, and there is no lookup function": {func(s *deployment) {
			s.deploy(func(c *consumer.Config) { c.Recovery = dedupe.AtMostOnce() })
			s.after = failOnce("timed-out", errBank)
			s.send("timed-out")
			s.sent++
		}, "needs_attention"},
		"outbox messages cannot be sent": {func(s *deployment) {
			s.deploy(s.sendsReceipts)
			s.server.Inject(awstest.FailBefore("SendMessageBatch", 400, "AccessDenied"))
		}, "operation_fails outbox_unsent"},
		"one operation under SameKey has used up its attempts": {func(s *deployment) {
			s.deploy(func(c *consumer.Config) {
				c.Recovery = dedupe.SameKey(24 * time.Hour)
				c.Dedupe.MaxAttempts = 1
			})
			s.before = failOnce("exhausted", errBank)
			s.send("exhausted")
			s.sent++
		}, "needs_attention"},
	}
}

// In these incidents some refunds still succeed, so operation_fails does not fire.
func rejectionIncidents() map[string]incident {
	return map[string]incident{
		"most messages have no key": {func(s *deployment) {
			s.traffic = func(minute int) []string { return append(every(2)(minute), "") }
		}, "function_rejects"},
		"most messages match no route": {func(s *deployment) {
			s.addMailRoute()
			s.f = s.process()
			s.traffic = func(minute int) []string {
				s.sendOfType("refund", every(1)(minute)...)
				s.sent++
				return []string{"untyped-1", "untyped-2"}
			}
		}, "function_rejects"},
	}
}

func TestEveryIncidentPagesWithinThirtyMinutes(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	incidents := functionIncidents()
	maps.Copy(incidents, operationIncidents())
	maps.Copy(incidents, rejectionIncidents())
	for name, incident := range incidents {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, h *harness) {
				s := newDeployment(t, h)
				if fired := s.run(11); fired != nil {
					t.Fatalf("got %q before the incident, want no alarm", fired)
				}
				incident.begin(s)
				fired := s.run(30)
				for alarm := range strings.FieldsSeq(incident.alarms) {
					if !slices.Contains(fired, alarm) {
						t.Errorf("got alarms %q, want %s", fired, alarm)
					}
				}
			})
		})
	}
}

func TestALateScanRaisesATicket(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		s := newDeployment(t, h)
		for batch := range slices.Chunk(numbered(400), 10) {
			s.send(batch...)
			s.sent += len(batch)
			s.deliver(s.f)
		}
		var observed atomic.Bool
		s.deploy(func(c *consumer.Config) {
			c.Reconciler = reconcile.Config{ScanRate: 1, Observe: func(_ context.Context, e reconcile.Event) {
				if e.Kind == reconcile.KindScanLate {
					observed.Store(true)
				}
			}}
		})
		if fired := s.run(1); fired != nil {
			t.Fatalf("got %q when the scan began, want no alarm", fired)
		}

		<-time.After(25 * time.Hour)
		if fired := s.run(1); !slices.Equal(fired, []string{"scan_late"}) || !observed.Load() {
			t.Errorf("got alarms %q, event observed: %v; want scan_late and true", fired, observed.Load())
		}
		alarm := s.alarms["scan_late"]
		if alarm.Actions != "local.ticket_actions" || !alarm.Fires(s.metrics, time.Now().Add(2*time.Hour)) {
			t.Errorf("got %+v, want a ticket that stays open until the next report", alarm)
		}
	})
}

func TestOrdinaryRetriesDeclinesAndIdlePeriodsDoNotPage(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		s := newDeployment(t, h)
		fired := s.run(5)
		s.before = failWith(dedupe.Unavailable(errBank))
		fired = append(fired, s.run(5)...)

		s.before = failOnce("declined", dedupe.Permanent(errBank))
		s.after = failOnce("timed-out", errBank)
		s.traffic = func(minute int) []string { return map[int][]string{20: {"declined"}, 40: {"timed-out"}}[minute] }
		if fired = append(fired, s.run(80)...); fired != nil {
			t.Errorf("got alarms %q, want none", fired)
		}
	})
}

func TestAFewDeclinesAmongDuplicatesDoNotPage(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		s := newDeployment(t, h)
		s.before = func(_ context.Context, id string) error {
			if id == "paid" {
				return nil
			}
			return dedupe.Permanent(errBank)
		}
		s.traffic = func(minute int) []string {
			return map[int][]string{1: append(numbered(4), slices.Repeat([]string{"paid"}, 5)...)}[minute]
		}
		if fired := s.run(20); fired != nil {
			t.Errorf("got alarms %q, want none", fired)
		}
		s.wantPaid(4, "paid")
	})
}
