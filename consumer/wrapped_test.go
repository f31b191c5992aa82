package consumer_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memory"
)

func TestWrappedSourceKeepsItsHeartbeat(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Source = struct{ queue.Source }{r.Queue}
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "", wait(ctx, 5*time.Minute)
		}
		r.Queue.Send(message("a", `{}`))
		r.Work(10 * time.Minute)
		if got := len(r.Events); got != 1 {
			t.Errorf("got %d deliveries, want 1", got)
		}
	})
}

// A decorator keeps its store in a field without embedding it.
type decorator struct{ next store.Store }

func (d *decorator) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	return d.next.Load(ctx, key)
}

func (d *decorator) Swap(ctx context.Context, k dedupe.Key, e store.Expect, r store.Record) (store.Record, error) {
	return d.next.Swap(ctx, k, e, r)
}

func TestWrapperThatHidesAStoresSafeguardsIsRefused(t *testing.T) {
	t.Parallel()
	type (
		abstract struct{ store.Store }
		concrete struct{ *dynamo.Store }
	)
	table, err := dynamo.New(dynamodb.New(dynamodb.Options{Region: "us-east-1"}), "records", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	loop := &decorator{}
	loop.next = loop
	const all = "hides Check, ClockSkew; embed the concrete type"
	for name, c := range map[string]struct {
		store store.Store
		want  string
	}{
		"embedded interface": {abstract{table}, all},
		"private field":      {&decorator{table}, all},
		"two wrappers":       {abstract{&decorator{table}}, all},
		"embedded by value":  {&struct{ decorator }{decorator{table}}, all},
		"only a clock":       {abstract{skewed{Store: memory.New()}}, "hides ClockSkew;"},
		"concrete type":      {concrete{table}, ""},
		"nothing to hide":    {abstract{memory.New()}, ""},
		"loop":               {loop, ""},
	} {
		_, err := dedupe.NewLedger(c.store, dedupe.Config{})
		if (err != nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestWrapperThatHidesTheLoggerIsReported(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		var log page
		r.Config.Logger, r.Config.Ledger.Sender = slog.New(slog.NewTextHandler(&log, nil)),
			struct{ store.Sender }{&inheritor{}}
		store := struct{ store.Store }{&inheritor{}}
		if _, err := workertest.New(operation, r.Queue, store, consumer.JSON(r.Run), r.Config); err != nil {
			t.Fatal(err)
		}
		if got := log.String(); strings.Count(got, "hides InheritLogger") != 2 {
			t.Errorf("got %q, want a warning each for the store and the sender", got)
		}
	})
}

type inheritor struct {
	store.Store
	store.Sender

	logger *slog.Logger
}

func (i *inheritor) InheritLogger(l *slog.Logger) { i.logger = l }

func TestUSR23_StoreAndSenderInheritTheLogger(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var store, sender inheritor
		r.Config.Logger, r.Config.Ledger.Sender = slog.New(slog.NewTextHandler(t.Output(), nil)), &sender
		if _, err := workertest.New(operation, r.Queue, &store, consumer.JSON(r.Run), r.Config); err != nil {
			t.Fatal(err)
		}
		if store.logger != r.Config.Logger || sender.logger != r.Config.Logger {
			t.Errorf("got loggers %p and %p, want %p", store.logger, sender.logger, r.Config.Logger)
		}
	})
}
