//go:build long

package alerts_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// splitTopic switches a Kafka harness to a topic with two partitions, so that a second worker gets its own.
func (h *harness) splitTopic() {
	if h.platform == onKafka {
		h.broker = newTopic(h.t, 2)
		h.t.Cleanup(h.stopAll) // The workers must stop before their broker.
	}
}

// oneUnhealthy returns a scenario that adds a second, faulty worker and traffic from three more tenants.
func oneUnhealthy(fault func(*harness, *consumer.Config)) scenario {
	return scenario{
		prepare: func(w *harness) {
			w.recovery = dedupe.AtMostOnce()
			w.splitTopic()
		},
		begin: func(w *harness) { w.start(func(cfg *consumer.Config) { fault(w, cfg) }) },
		each: func(w *harness) {
			// Spread the messages over the minute, because a single worker could receive a whole burst in one poll.
			for i := range 18 {
				id := fmt.Sprint("s", w.minute, "-", i)
				body := fmt.Sprintf(`{"id":%q,"tenant":"tenant-%d"}`, id, i%3)
				time.AfterFunc(time.Duration(i+1)*3*time.Second, func() { w.broker.send(id, body) })
			}
		},
	}
}

func oneWorkerGets(fault string) scenario {
	return oneUnhealthy(func(w *harness, cfg *consumer.Config) {
		cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, r refund) (string, error) {
			r.Fault = fault
			return w.handle(ctx, op, r)
		})
	})
}

func loseStore(w *harness, cfg *consumer.Config) {
	own := &faultyStore{Store: w.records.Store}
	own.down.Store(true)
	cfg.Store = own
}

// inFleet returns a copy of p that runs with three workers.
func inFleet(p scenario) scenario {
	p.prepare = func(w *harness) {
		w.splitTopic()
		w.start()
		w.start()
	}
	return p
}

// onlyPages returns an assertion that exactly the given paging alerts fired during the recording.
func onlyPages(rec recording, labels ...string) object {
	var samples []object
	for _, l := range labels {
		samples = append(samples, object{"labels": l, "value": 1})
	}
	fired := fmt.Sprintf(`count_over_time(ALERTS{severity="page", alertstate="firing"}[%dm])`, rec.minutes)
	return object{
		"expr":      "count by (alertname, cause, instance) (" + fired + ")",
		"eval_time": fmt.Sprint(rec.minutes, "m"), "exp_samples": samples,
	}
}

func needPromtool(t *testing.T) {
	t.Helper()
	if *promtool == "" {
		basetest.SkipToJob(t, "ecosystem/deploy", "this test requires the -promtool flag")
	}
}

const (
	handlerPage  = `{alertname="ClaimonceWorkerUnhealthy", cause="handler", instance="pod-1"}`
	storePage    = `{alertname="ClaimonceWorkerUnhealthy", cause="store", instance="pod-1"}`
	providerPage = `{alertname="ClaimonceOperationsFailing", cause="provider"}`
	slowedPage   = `{alertname="ClaimonceNeedsAttention", cause="slowed"}`
)

func TestOnlyAlertsForTheActualCauseFire(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	outage := scenario{each: func(w *harness) { w.bankDown.Store(w.minute < warmUp+14) }}
	for name, c := range map[string]struct {
		scenario
		want []string
	}{
		"provider down for one worker":     {oneWorkerGets(unavailable), []string{handlerPage}},
		"one worker with plain errors":     {oneWorkerGets(fails), []string{handlerPage}},
		"store down for one worker":        {oneUnhealthy(loseStore), []string{storePage}},
		"one worker with unknown outcomes": {oneWorkerGets(timesOut), []string{handlerPage, slowedPage}},
		"unknown outcomes":                 {incidents["Most outcomes are unknown"], []string{slowedPage}},
		"a temporary outage":               {inFleet(outage), []string{providerPage}},
	} {
		for _, on := range []platform{onSQS, onKafka} {
			t.Run(name+"/"+platforms[on], func(t *testing.T) {
				t.Parallel()
				rec := record(t, on, c.scenario, row{}, 25)
				evaluate(t, rec, onlyPages(rec, c.want...))
			})
		}
	}
}

// The alert must not blame the worker, because stopping it would only move the bad messages to another worker.
func TestBadMessagesDoNotTriggerUnhealthyWorkerAlert(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	for name, messages := range map[string]int{"a poison message": 1, "a bad tenant": 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rec := record(t, onKafka, scenario{begin: func(w *harness) {
				healthy := w.broker
				w.broker = newTopic(w.t, 1) // Simulates a partition that contains only the bad messages.
				w.t.Cleanup(w.stopAll)
				w.send(messages, "globex", unavailable)
				w.start()
				w.broker = healthy
			}}, row{}, 25)
			evaluate(t, rec, onlyPages(rec, providerPage))
		})
	}
}

// The healthy queue must neither hide the outage nor count as another worker that is succeeding.
func TestOutageOnOneOfTwoQueuesBlamesTheProvider(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	var failing broker
	rec := record(t, onSQS, scenario{
		begin: func(w *harness) {
			w.stopAll()
			failing = newQueue(w.t)
			w.startConsumers(failing, w.broker)
		},
		each: func(w *harness) {
			for i := range 2 {
				failing.send("", fmt.Sprintf(`{"id":"s%d","tenant":"tenant-%d","fault":%q}`, w.minute, i, unavailable))
			}
		},
	}, row{}, 15)
	evaluate(t, rec, onlyPages(rec, providerPage))
}

func TestOutageAlertKeepsFiringAsMessagesMoveBetweenWorkers(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	for name, p := range map[string]scenario{
		"one message": {begin: sendOnly(unavailable)},
		"Retry-After": {begin: sendOnly(limited)},
		"one tenant":  incidents["The provider is down for one tenant"],
		"the store":   incidents["The store is down"],
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rec := record(t, onSQS, inFleet(p), row{}, 40)
			evaluate(t, rec, pages("ClaimonceOperationsFailing", warmUp+14, rec.minutes))
		})
	}
}
