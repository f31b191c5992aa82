package compat_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A delivery is a message or a request. Want lists what version 0.1 derived from it.
type delivery struct {
	Name, Via, Settings string
	To, Body            string // To is a queue, a topic or a URL.
	Headers             map[string]string
	Owner               string   // of the record that a dead letter names
	Answers             []string // of the provider, before it accepts
	Want                []string

	got     []string
	records *memory.Store
}

// If one of these ids changes, a duplicate that arrives after an upgrade runs again, or is refused as key reuse.
func TestDeliveriesOfVersion01KeepTheirIDs(t *testing.T) {
	t.Parallel()
	for _, d := range slices.Concat(read[[]delivery](t, "deliveries.json"), read[[]delivery](t, "letters.json")) {
		t.Run(d.Name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, d.deliver)
			if !slices.Equal(d.got, d.Want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(d.got, "\n"), strings.Join(d.Want, "\n"))
			}
		})
	}
}

func (d *delivery) deliver(t *testing.T) {
	d.records = memory.New()
	time.Sleep(time.Hour) // A dead letter that has lost its age then shows another time.
	map[string]func(*testing.T){
		"sqs": d.viaSQS, "kafka": d.viaKafka, "http": d.viaHTTP, "do": d.viaDo, "producer": d.viaProducer,
		"record": d.viaRecord,
	}[d.Via](t)
}

func (d *delivery) notef(format string, args ...any) {
	d.got = append(d.got, fmt.Sprintf(format, args...))
}

func (d *delivery) ledger() dedupe.Config {
	send := func(ctx context.Context, sent store.Dispatch) error {
		rec, err := d.records.Load(ctx, sent.Key)
		d.notef("record %s, hash %s, fingerprint %s", rec.Key.StoreID(), rec.Key.Hash(), rec.Fingerprint)
		for _, o := range sent.Messages {
			d.notef("outgoing message %s", o.ID)
		}
		return err
	}
	return dedupe.Config{Sender: outbox.SendFunc(send), Logger: slog.New(slog.DiscardHandler)}
}

func (d *delivery) pay(ctx context.Context, op *dedupe.Operation) (string, error) {
	id, err := dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
		if d.notef("provider key %s", key); len(d.Answers) == 0 {
			return "ok", nil
		}
		answer := d.Answers[0]
		if d.Answers = d.Answers[1:]; answer == "RetryWithNewKey" {
			return "", dedupe.RetryWithNewKey(http.ErrAbortHandler)
		}
		return "", context.DeadlineExceeded
	})
	if err != nil {
		return "", err
	}
	return id, outbox.Send(ctx, op, dedupe.Outgoing{To: "receipts", Body: []byte(id)})
}

func (d *delivery) viaHTTP(t *testing.T) {
	signed := func(*http.Request, []byte) error { return nil }
	justNow := func(*http.Request, []byte) (time.Time, error) { return time.Now(), nil }
	e, err := edge.New(d.records, edge.Config{
		Ledger: d.ledger(), Tenant: func(r *http.Request) string { return r.Header.Get("Tenant") },
		Webhook: map[string]*edge.WebhookConfig{
			"webhook": {Verify: signed, Key: edge.KeyField("/id"), CreatedAt: justNow},
			"webhook with Compare": {
				Verify: signed, CreatedAt: justNow,
				Compare: func(_ *http.Request, body []byte) (any, error) { return body, nil },
				Key: edge.KeyFunc(func(r *http.Request, _ []byte) (string, error) {
					return r.Header.Get("Id"), nil
				}),
			},
		}[d.Settings],
	})
	need(t, err)
	h := e.Once("payout", dedupe.SameKey(time.Hour), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := d.pay(r.Context(), edge.Operation(r))
		fmt.Fprint(w, err)
	}))
	if d.Settings == "JSON" {
		h = edge.JSON(e, "payout", dedupe.SameKey(time.Hour), http.StatusOK,
			func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) { return d.pay(ctx, op) })
	}
	r := httptest.NewRequest(http.MethodPost, d.To, strings.NewReader(d.Body))
	for name, value := range d.Headers {
		r.Header.Set(name, value)
	}
	h.ServeHTTP(httptest.NewRecorder(), r)
}

func (d *delivery) open(t *testing.T) (*dedupe.Ledger, dedupe.Key) {
	l, err := dedupe.NewLedger(d.records, d.ledger())
	need(t, err)
	return l, dedupe.Key{Tenant: d.Headers["Tenant"], Operation: "payout", ID: d.Headers["Idempotency-Key"]}
}

func (d *delivery) viaDo(t *testing.T) {
	l, key := d.open(t)
	void := reconcile.Void(time.Minute, reconcile.Step("pay",
		func(context.Context, reconcile.Question) (string, bool, error) { return "", false, nil }))
	for range 2*len(d.Answers) + 1 {
		_, _ = dedupe.Do(t.Context(), l, key, []byte(d.Body), void, d.pay) // The noted keys show any failure.
		time.Sleep(time.Hour)
	}
}

func (d *delivery) viaProducer(t *testing.T) {
	l, key := d.open(t)
	messages := []dedupe.Outgoing{{To: d.To, Body: []byte(d.Body)}, {To: d.To, Key: "k", Group: "g"}}
	err := outbox.Stage(t.Context(), l, key, messages, func(e store.Expect, next store.Record) (store.Record, error) {
		return d.records.Swap(t.Context(), key, e, next)
	})
	need(t, cmp.Or(err, outbox.Flush(t.Context(), l, key)))
}

func (d *delivery) viaRecord(t *testing.T) {
	var rec store.Record
	need(t, json.Unmarshal([]byte(d.Body), &rec))
	d.got = rec.DownstreamKeys("pay")
}
