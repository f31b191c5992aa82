//go:build long

package stuck_test

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
)

// A play changes a world in which one worker handles two messages a minute.
type play struct {
	prepare func(*world) // runs before the worker starts
	begin   func(*world) // runs after some good minutes
	each    func(*world) // runs in each minute from then on
}

// incidents has a play for each row of the table, under the text of its first column.
var incidents = map[string]play{
	"Every worker is gone": {begin: (*world).stopAll},
	"Workers crash again and again": {
		begin: func(w *world) {
			w.stopAll()
			w.fault = fails
		},
		each: func(w *world) { // Kubernetes waits up to five minutes between two starts.
			w.stopAll()
			if w.minute%5 == 0 {
				w.start()
			}
		},
	},
	"Every worker is paused":                           {begin: func(w *world) { w.processes[0].worker.Pause() }},
	"The provider is down":                             {begin: func(w *world) { w.bankDown.Store(true) }},
	"The provider is down, and only one message waits": {begin: alone(refused)},
	"The provider is down for one tenant": {
		each: func(w *world) { w.send(1, "globex", refused) },
	},
	"One worker cannot use the provider": oneWorkerGets(refused),
	"One worker cannot use the store":    oneUnhealthy(loseStore),
	"Every message fails on one worker":  oneWorkerGets(fails),
	"Most outcomes are unknown": {
		prepare: func(w *world) { w.recovery = dedupe.AtMostOnce() },
		begin:   func(w *world) { w.fault = timesOut },
	},
	"The store is down": {begin: func(w *world) { w.records.down.Store(true) }},
	"Records are unusable, as after a rollback": {
		begin: func(w *world) {
			for i := range 200 {
				w.records.unusable.Store(fmt.Sprint("r", w.sent+i), true)
			}
		},
	},
	"Every message fails": {begin: func(w *world) { w.fault = fails }},
	"Every payment is declined, and the handler returns nil": {
		begin: func(w *world) { w.fault = caught },
	},
	"Every message is malformed": {
		begin: func(w *world) { w.traffic = 0 },
		each:  func(w *world) { w.sendMalformed(2) },
	},
	"The backlog grows": {
		prepare: func(w *world) { w.handlers = 1 },
		begin: func(w *world) {
			w.fault = slow
			w.traffic = 20
		},
	},
	"One message holds back its partition's offset": {begin: func(w *world) { w.send(1, "acme", fails) }},
	"Half of SQS's limit of messages is in flight": {
		// The queue gets this much from a worker only in hours. TestRefusedMessagesStayInFlight shows how.
		each: func(w *world) {
			w.cloudWatch.Add("ApproximateNumberOfMessagesNotVisible", time.Now().Add(time.Minute), 60_001)
		},
	},
	"The attention list cannot be read": {begin: func(w *world) { w.records.cannotList.Store(true) }},
	"An outcome is unknown, and only a person can tell": {
		prepare: func(w *world) { w.recovery = dedupe.AtMostOnce() },
		begin:   func(w *world) { w.send(1, "acme", timesOut) },
	},
	"An outcome is unknown, and the finder fails": {
		prepare: func(w *world) { w.recovery = reconcile.LookUp(time.Minute, findsNothing) },
		begin:   func(w *world) { w.send(1, "acme", timesOut) },
	},
	"An operation has used up its attempts": {begin: alone(fails)},
	"The provider refuses one operation":    {begin: alone(refused)},
	"Ten jobs under `AtLeastOnce` have used up their attempts": {
		prepare: (*world).runJobs,
		begin:   func(w *world) { w.send(10, "acme", fails) },
	},
	"An operation's worker and message are both gone": {
		prepare: func(w *world) { w.recovery = dedupe.AtMostOnce() },
		begin: func(w *world) {
			w.traffic = 0
			abandon(w)
		},
	},
	"No outgoing message can be sent": {begin: func(w *world) { w.sender.down.Store(true) }},
	"One operation's outgoing messages are unsent": {
		begin: func(w *world) {
			w.sender.down.Store(true)
			alone("")(w)
		},
	},
	"A relay's messages are unsent": {
		begin: func(w *world) {
			w.sender.down.Store(true)
			w.traffic = 0
			key := dedupe.Key{Operation: "order", ID: "o1"}
			must(0, outbox.Stage(w.t.Context(), serviceAlone(w), key, []dedupe.Outgoing{receipt},
				func(expect store.Expect, next store.Record) (store.Record, error) {
					return w.records.Swap(w.t.Context(), key, expect, next)
				}))
		},
	},
	"An HTTP route or `dedupe.Do` leaves an outcome unknown": {
		begin: func(w *world) {
			w.traffic = 0
			leaveUnknown(w, serviceAlone(w))
		},
	},
}

// serviceAlone replaces the worker by a service without a consumer.
func serviceAlone(w *world) *dedupe.Ledger {
	w.stopAll()
	return w.startService()
}

func findsNothing(context.Context, reconcile.Question) (id string, found bool, err error) {
	return "", false, errBroken
}

// calm has what must page nobody, on any platform.
var calm = map[string]play{
	"steady traffic": {},
	"an idle queue":  {begin: func(w *world) { w.traffic = 0 }},
	"rolling deploys": {
		each: func(w *world) {
			if w.minute%7 == 0 {
				old := w.processes[len(w.processes)-1]
				w.start()
				old.stop()
			}
		},
	},
	"a restart that takes five minutes": {
		begin: (*world).stopAll,
		each: func(w *world) {
			if w.minute == warmUp+5 {
				w.start()
			}
		},
	},
	"a burst that takes ten minutes": {
		prepare: func(w *world) { w.handlers = 1 },
		begin:   func(w *world) { w.send(40, "acme", slow) },
	},
	"an outage of three minutes": {each: func(w *world) { w.bankDown.Store(w.minute < warmUp+3) }},
	"some declined payments": {
		begin: func(w *world) { w.traffic = 5 },
		each:  func(w *world) { w.send(1, "acme", declined) },
	},
	"some declined payments that the handler catches": {
		begin: func(w *world) { w.traffic = 5 },
		each:  func(w *world) { w.send(1, "acme", caught) },
	},
	"a fallback after each declined step": {begin: func(w *world) { w.fault = fallback }},
	"one malformed message on a quiet queue": {begin: func(w *world) {
		w.traffic = 0
		w.sendMalformed(1)
	}},
	oneFailing: {begin: alone(fails)},
	scaleToZero: {
		prepare: func(w *world) { w.scalesToZero = true },
		begin: func(w *world) {
			w.traffic = 0
			w.stopAll()
		},
	},
}

// These are not played on Lambda. Its schedule never stops, and it cannot tell one failing message from an outage.
const (
	scaleToZero = "scale to zero"
	oneFailing  = "one failing message on a quiet queue"
)

// alone ends the traffic with one faulty message.
func alone(fault string) func(*world) {
	return func(w *world) {
		w.traffic = 0
		w.send(1, "acme", fault)
	}
}

// abandon claims an operation and begins its step. The process then loses its store for good, which looks like a kill.
func abandon(w *world) {
	doomed := &records{Store: w.records.Store}
	ledger := must(dedupe.NewLedger(doomed, dedupe.Config{Logger: slog.New(slog.DiscardHandler)}))
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
	defer cancel()
	key := dedupe.Key{Tenant: "acme", Operation: operation, ID: "lost"}
	_, _ = dedupe.Do(ctx, ledger, key, []byte("{}"), w.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, operation, func(context.Context, string) (string, error) {
				doomed.down.Store(true)
				return "", errBroken
			})
		})
}

func leaveUnknown(w *world, ledger *dedupe.Ledger) {
	key := dedupe.Key{Operation: "checkout", ID: "c1"}
	_, _ = dedupe.Do(w.t.Context(), ledger, key, []byte("{}"), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", context.DeadlineExceeded })
}
