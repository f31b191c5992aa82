package compat_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/idemhttp/retryhttp"
	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/postgres/pgaudit"
	"github.com/claimonce/claimonce/store/s3blob"
)

// uncheckedDurations lists, by name prefix, the public durations that need no check for a missing time unit.
var uncheckedDurations = []string{
	// These are outputs of claimonce, not settings.
	"consumer.Event.", "consumer.TenantLimiter.", "dedupe.Transition.", "dedupe.Reply.", "dedupe/outcome.",
	"dedupe/reconcile.Event.", "ops/audit.Entry.", "ops/admin.Plan.", "queue.Settlement.", "store.Record.",
	"ops/compare.ScanProgress.", "store.Recovery.", "store.ReconcileLease.",
	// Adapters and tests set these.
	"queue.Capabilities.", "store.Capabilities.", "ops/admin.Redriver.", "adapters/adaptertest.", "localstack/awstest.",
	"queue.Message.",
	// A tiny value fails the user's test with a message that includes the value.
	"localstack/localtest.Stack.Timeout",
	// Callers may compute these from a deadline. A tiny value means no wait, or the default backoff.
	"dedupe.Wait", "dedupe.RetryAfter",
	// RunSweeper passes the duration to Sweep and logs the resulting error.
	"store/postgres/pgaudit.Table.RunSweeper",
}

func errorOf[T any](_ T, err error) error { return err }

func newWorkerWith(change func(*consumer.Config)) error {
	cfg := consumer.Config{
		Source: memqueue.New(memqueue.Config{}).Source(), Store: memstore.New(), Operation: "pay",
		Recovery: dedupe.AtMostOnce(),
		Handler:  consumer.Call(func(context.Context, string, any) (string, error) { return "id", nil }),
	}
	change(&cfg)
	return errorOf(consumer.New(cfg))
}

// setLongDurations tries d in every duration that can be as long as a day, and returns the errors by name.
func setLongDurations(ctx context.Context, d time.Duration) map[string]error {
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	under := func(r dedupe.Recovery) error { return newWorkerWith(func(c *consumer.Config) { c.Recovery = r }) }
	client, _ := dedupe.NewClient(memstore.New(), dedupe.Config{})
	ops := admin.Client{Dedupe: client}
	_, _, listErr := ops.List(ctx, admin.Filter{OlderThan: d})
	exhausted := admin.ExhaustedFilter{Scope: admin.Scope{Operation: "pay"}, OlderThan: d}
	return map[string]error{
		"dedupe.SameKey":           under(dedupe.SameKey(d)),
		"dedupe/reconcile.Lookup":  under(reconcile.Lookup(d, find)),
		"dedupe/reconcile.Void":    under(reconcile.Void(d, find)),
		"dedupe/reconcile.SameKey": under(reconcile.Lookup(time.Minute, reconcile.SameKey("pay", d))),

		"dedupe.Recovery.WithMaxSearchLag": under(reconcile.Lookup(time.Minute, find).WithMaxSearchLag(d)),
		"dedupe/reconcile.Config.ScanInterval": newWorkerWith(func(c *consumer.Config) {
			c.Reconciler.ScanInterval = d
		}),
		"dedupe.Config.Window":                     newWorkerWith(func(c *consumer.Config) { c.Dedupe.Window = d }),
		"dedupe.Config.Lease":                      newWorkerWith(func(c *consumer.Config) { c.Dedupe.Lease = d }),
		"consumer.Config.UnknownTimeout":           newWorkerWith(func(c *consumer.Config) { c.UnknownTimeout = d }),
		"adapters/kafka.Config.Retention":          kafka.Topic("t", kafka.Config{Retention: d}).Check(ctx),
		"adapters/sqs.Config.SourceQueueRetention": errorOf(sqs.New(nil, "", sqs.Config{SourceQueueRetention: d})),
		"store/s3blob.Config.Window":               errorOf(s3blob.New(nil, "b", s3blob.Config{Window: d})),
		"ops/audit/dynamoaudit.Config.Retention": errorOf(dynamoaudit.New(nil, "t",
			dynamoaudit.Config{Retention: d})),
		"ops/admin.Filter.OlderThan":          listErr,
		"ops/admin.ExhaustedFilter.OlderThan": errorOf(ops.PlanExhausted(ctx, exhausted, admin.Actor{})),

		"store/postgres/pgaudit.Table.Sweep": errorOf(new(pgaudit.Table).Sweep(ctx, d)),
	}
}

// setShortDurations is like setLongDurations for durations that can be as short as a few milliseconds.
func setShortDurations(ctx context.Context, d time.Duration) map[string]error {
	send := func(t *retryhttp.Transport) error {
		req := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1:1", http.NoBody)
		req.Header.Set("Idempotency-Key", "k")
		return errorOf(t.RoundTrip(req)) //nolint:bodyclose // There is no response.
	}
	statement := compare.Statement{MaxLatency: d}
	statement.Operation = "pay"
	source := memqueue.New(memqueue.Config{VisibilityTimeout: d}).Source()
	return map[string]error{
		"consumer.Config.Timeout":      newWorkerWith(func(c *consumer.Config) { c.Timeout = d }),
		"consumer.Config.DrainTimeout": newWorkerWith(func(c *consumer.Config) { c.DrainTimeout = d }),
		"consumer.Config.Backoff":      newWorkerWith(func(c *consumer.Config) { c.Backoff = d }),
		"consumer.Config.MaxBackoff":   newWorkerWith(func(c *consumer.Config) { c.MaxBackoff = d }),
		"dedupe.Config.MaxClockSkew":   newWorkerWith(func(c *consumer.Config) { c.Dedupe.MaxClockSkew = d }),
		"dedupe/reconcile.Config.LookupTimeout": newWorkerWith(func(c *consumer.Config) {
			c.Reconciler.LookupTimeout = d
		}),
		"adapters/memqueue.Config.VisibilityTimeout": newWorkerWith(func(c *consumer.Config) { c.Source = source }),
		"adapters/sqs.Config.VisibilityTimeout":      errorOf(sqs.New(nil, "", sqs.Config{VisibilityTimeout: d})),
		"adapters/sqs.Config.WaitTime":               errorOf(sqs.New(nil, "", sqs.Config{WaitTime: d})),
		"adapters/idemhttp.Config.DuplicateWait": errorOf(idemhttp.New(memstore.New(),
			idemhttp.Config{DuplicateWait: d})),
		"store/dynamo.Config.CallTimeout":  errorOf(dynamo.New(nil, "t", dynamo.Config{CallTimeout: d})),
		"ops/compare.Statement.MaxLatency": errorOf(compare.Run(ctx, nil, statement)),

		"consumer.Route.Timeout": errorOf(consumer.New(consumer.Config{Routes: []consumer.Route{{Timeout: d}}})),

		"adapters/idemhttp/retryhttp.Transport.AttemptTimeout": send(&retryhttp.Transport{AttemptTimeout: d}),
		"adapters/idemhttp/retryhttp.Transport.Backoff":        send(&retryhttp.Transport{Backoff: d}),
		"adapters/idemhttp/retryhttp.Transport.MaxBackoff":     send(&retryhttp.Transport{MaxBackoff: d}),
		"adapters/idemhttp/retryhttp.Transport.MaxRetryAfter":  send(&retryhttp.Transport{MaxRetryAfter: d}),
	}
}

func TestEveryPublicDurationRejectsANumberWithoutAUnit(t *testing.T) {
	t.Parallel()
	tried, ctx := map[string]bool{}, t.Context()
	for _, errs := range []map[string]error{
		setShortDurations(ctx, 24), setShortDurations(ctx, 86_400),
		setLongDurations(ctx, 24), setLongDurations(ctx, 86_400), setLongDurations(ctx, 86_400_000),
	} {
		for name, err := range errs {
			tried[name] = true
			if !strings.Contains(fmt.Sprint(err), "without a unit") {
				t.Errorf("%s: got %v, want the error from configcheck.CheckMissingTimeUnit", name, err)
			}
		}
	}
	// The pattern captures the name of a function, or of a type and its field or method.
	named := regexp.MustCompile(`^(?:func|type|method) \(?\*?(\w+)(?:\[.*?\])?(?:(?:\)| struct,| interface,) (\w+))?`)
	for folder, p := range publicPackages(t) {
		for _, declaration := range p.names {
			m := named.FindStringSubmatch(declaration)
			if m == nil || !strings.Contains(declaration, "time.Duration") {
				continue
			}
			name := strings.TrimSuffix(folder+"."+m[1]+"."+m[2], ".")
			covers := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
			if !tried[name] && !slices.ContainsFunc(uncheckedDurations, covers) {
				t.Errorf("%s: validate it with configcheck.CheckMissingTimeUnit and cover it in this test, "+
					"or add it to uncheckedDurations",
					name)
			}
		}
	}
}
