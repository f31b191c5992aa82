package costs_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

var rewrite = flag.Bool("rewrite", false, "rewrite testdata/costs.md")

// The test runs each path and checks its expected cost, measured in requests and in the capacity units that DynamoDB
// bills.
func TestEachPathHasExpectedCost(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, p := range all() {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, h *harness) {
				if p.before != nil {
					p.before(h)
				}
				if got := h.costOf(func() { p.run(h) }); got != p.want {
					t.Errorf("got %+v, want %+v", got, p.want)
				}
			})
		})
	}
}

const costsHeader = `# Cost of each path

The tests in this package measure these costs on an emulator, using Lookup unless a row says otherwise. Keys are 26
characters long, and provider IDs are 27. Write units include the index.

| path | DynamoDB requests | write units | read units | index write units | SQS send calls |
|---|---|---|---|---|---|
`

func TestCostsMatchTheGoldenFile(t *testing.T) {
	t.Parallel()
	const file = "testdata/costs.md"
	var want strings.Builder
	want.WriteString(costsHeader)
	for _, p := range all() {
		want.WriteString("| " + p.name + " " + p.want.String() + "\n")
	}
	if *rewrite {
		if err := os.WriteFile(file, []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(file); err != nil || string(got) != want.String() {
		t.Errorf("%s is out of date (error: %v); run make golden", file, err)
	}
}

func TestDeployingPageShowsTheCommonCosts(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/aws.md")
	if err != nil {
		t.Fatal(err)
	}
	paths := all()
	for label, name := range map[string]string{
		"A `Job` or a `Call` completes":                  "a `Call` under `SameKey`",
		"A duplicate is skipped":                         "duplicate after completion",
		"An attempt fails":                               "failed attempt",
		"Its retry completes":                            "attempt after a release",
		"A handler with one step completes":              "the same with one step",
		"A handler commits two small items with `Tx`":    "operation that commits two small application items",
		"A handler completes after 25 seconds":           "operation that takes 25 s",
		"A handler with two steps completes":             "the same with two steps",
		"An operation completes with an audit trail":     "operation with an audit trail",
		"An operation completes with a result of 10 KiB": "operation with a result of 10 KiB",
	} {
		i := slices.IndexFunc(paths, func(p path) bool { return strings.HasPrefix(p.name, name) })
		if i < 0 {
			t.Fatalf("no path is named %q", name)
		}
		if row := fmt.Sprintf("| %s | %g |", label, paths[i].want.write); !strings.Contains(string(page), row) {
			t.Errorf("docs/aws.md is missing the row %s", row)
		}
	}
}

// The test checks the cost formula for large results in docs/aws.md. It uses incompressible results so that they
// are stored at full size.
func TestWriteUnitsFollowTheFormula(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 100, 400, 2000, 10_000, 100_000} {
		inBubble(t, func(t *testing.T, h *harness) {
			key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: strings.Repeat("k", 26)}
			charge := func(context.Context, string) (dedupe.Result, error) {
				return dedupe.Result{Body: basetest.IncompressibleBytes(size)}, nil
			}
			inOneStep := func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupetest.RunAsOnlyStep(ctx, op, "charge", charge)
			}
			deliver := func() {
				if _, err := dedupe.Do(t.Context(), h.client, key, []byte("1"), h.recovery, inOneStep); err != nil {
					t.Fatal(err)
				}
			}
			const steps = 1
			extra := math.Ceil(float64(size-450) / 1024)
			if got, want := h.costOf(deliver).write, 2+steps+extra; got != want {
				t.Errorf("an operation with a result of %d bytes: got %v write units, want %v", size, got, want)
			}
			if got, want := h.costOf(deliver).write, 1+extra; got != want {
				t.Errorf("a duplicate with a result of %d bytes: got %v write units, want %v", size, got, want)
			}
		})
	}
}

// A downstream worker must be able to read the key, tenant and creation time of an outbox message from the default
// attributes. Each message is sent twice and must run once.
func TestDownstreamWorkerDeduplicatesOutboxMessages(t *testing.T) {
	t.Parallel()
	for _, fifo := range []bool{false, true} {
		inBubble(t, func(t *testing.T, h *harness) {
			to := h.standard
			if fifo {
				to = h.fifo
			}
			sender := sqs.NewSender(sqs.SenderConfig{Client: h.queues})
			var sent store.OutboxBatch
			h.send = func(ctx context.Context, batch store.OutboxBatch) error {
				sent = batch
				return sender.Send(ctx, batch)
			}
			if err := h.do(1, sends(to)); err != nil {
				t.Fatal(err)
			}
			<-time.After(6 * time.Minute) // Wait out the FIFO deduplication interval so that duplicates are delivered.
			sent.Replayed = true
			if err := sender.Send(t.Context(), sent); err != nil {
				t.Fatal(err)
			}
			got := h.receive(to, 2*len(sent.Messages))
			var want []string
			for _, m := range sent.Messages {
				want = append(want, m.Key)
			}
			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("the handler ran for keys %v, want exactly once for each of %v", got, want)
			}
		})
	}
}

// receive runs a worker with default settings until it has settled the given number of deliveries, and returns the keys
// for which the handler ran.
func (h *harness) receive(url string, deliveries int) (ran []string) {
	h.t.Helper()
	name, attributes := "replies-dead", map[string]string{"MessageRetentionPeriod": "1209600"}
	if url == h.fifo {
		name += ".fifo"
		attributes["FifoQueue"] = "true"
	}
	source, err := sqs.New(h.queues, url, sqs.Config{DeadLetterURL: h.makeQueue(name, attributes)})
	if err != nil {
		h.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(h.t.Context())
	defer stop()
	var mu sync.Mutex
	handle := func(_ context.Context, op *dedupe.Operation, _ string) (string, error) {
		mu.Lock()
		defer mu.Unlock()
		if op.Key().Tenant != "acme" {
			h.t.Errorf("got tenant %q, want the tenant of the sending operation", op.Key().Tenant)
		}
		ran = append(ran, op.Key().ID)
		return "ok", nil
	}
	c, err := consumer.New(consumer.Config{
		Operation: "book", Source: source, Store: h.store, Handler: consumer.JSON(handle),
		Recovery: dedupe.AtLeastOnce(), Tenant: consumer.TenantAttribute("Tenant"),
		Observe: func(_ context.Context, e consumer.Event) {
			mu.Lock()
			defer mu.Unlock()
			if e.Disposition != queue.Acked {
				h.t.Errorf("got disposition %v, want every message to be acked", e.Disposition)
			}
			if deliveries--; deliveries == 0 {
				stop()
			}
		},
		AcceptShortWindow: "the queue has no dead-letter queue",
	})
	if err != nil {
		h.t.Fatal(err)
	}
	if err := c.Run(ctx); err != nil {
		h.t.Fatal(err)
	}
	return ran
}
