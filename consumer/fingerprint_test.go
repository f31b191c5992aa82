package consumer_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/queue"
)

// deploy runs a worker with this handler for a second.
func (r *rig) deploy(h consumer.Handler) {
	r.t.Helper()
	c, err := consumer.New(operation, r.queue, r.store, h, r.cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	defer startWorker(r.t, c).stop()
	elapse(time.Second)
}

func TestUSR08_RecordsSurviveAChangeOfHandlerOrRules(t *testing.T) {
	type release struct {
		decodes bool
		rules   fingerprint.Config
	}
	keyed := fingerprint.Config{Secret: []byte("0123456789abcdef"), Version: "1"}
	volatile := fingerprint.Config{Volatile: []string{"/at"}, Previous: []fingerprint.Config{{}}}
	for name, releases := range map[string][]release{
		"JSON to Decode":     {{}, {decodes: true}},
		"Decode to JSON":     {{true, keyed}, {false, keyed}},
		"Previous as it was": {{decodes: true}, {true, volatile}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var h consumer.Handler
				for _, rel := range releases {
					if h = consumer.JSON(r.run); rel.decodes {
						h = consumer.Decode(func(*queue.Message) (order, error) { return order{}, nil }, r.run)
					}
					r.cfg.Ledger.Fingerprint = rel.rules
					r.queue.send(message("k", `{"amount":1}`))
					r.deploy(h)
					r.wantEmpty()
				}
				r.queue.send(message("k", `{"amount":2}`))
				r.deploy(h)
				r.wantDead("m-k", deadletter.KeyReuse)
				r.wantRuns("k", 1)
			})
		})
	}
}

func TestUSR08_UnknownSchemeIsDeadLetteredAfterAWait(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		log := &page{}
		r.cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
		for _, version := range []string{"1", "2"} {
			r.cfg.Ledger.Fingerprint.Version = version
			r.queue.send(message("k", `{"amount":1}`))
			r.work(15 * time.Minute)
		}
		if n := r.queue.left(); n != 1 {
			t.Fatalf("got %d queued messages, want 1 that waits for the end of a deploy", n)
		}
		r.work(time.Hour)
		r.wantDead("m-k", deadletter.UnknownScheme)
		r.wantRuns("k", 1)
		if !strings.Contains(log.String(), "Previous") {
			t.Errorf("got the log %s, want it to name Previous", log)
		}
	})
}

func TestUSR12_BodyWithTwoAmountsIsDeadLettered(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.queue.send(message("k", `{"amount":1,"Amount":900}`))
		r.work(time.Second)
		r.wantDead("m-k", deadletter.MalformedBody)
		r.wantRuns("k", 0)
	})
}

func TestUSR02_HandlerGetsExactNumbers(t *testing.T) {
	type tree struct {
		Left *tree `json:",omitempty"`
		IDs  *[1]any
	}
	t.Run("any", wantExactNumber[any])
	t.Run("map", wantExactNumber[map[string][]any])
	t.Run("recursive struct", wantExactNumber[tree])
	t.Run("embedded struct", wantExactNumber[struct{ tree }])
}

func wantExactNumber[T any](t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const body = `{"IDs":[1234567890123456789]}`
		var got []byte
		r.queue.send(message("k", body))
		r.deploy(consumer.JSON(func(_ context.Context, _ *dedupe.Operation, v T) (_ int, err error) {
			got, err = json.Marshal(v)
			return 0, err
		}))
		if string(got) != body {
			t.Errorf("got %s, want %s", got, body)
		}
	})
}
