package compat_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"strings"
	"testing"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

// If a default group changes, an upgraded reconciler skips the unknown outcomes left by the previous version.
func TestDefaultReconcileGroupsMatchVersion01(t *testing.T) {
	t.Parallel()
	var noTenant consumer.TenantSource
	ofQueue := func(region, url string) string {
		source, err := sqs.New(awssqs.New(awssqs.Options{Region: region}), url, sqs.Config{})
		noError(t, err)
		return defaultReconcileGroup(t, source, noTenant)
	}
	ofTopic := func(tenant consumer.TenantSource) string {
		cfg := kafka.Config{Brokers: []string{"127.0.0.1:9092"}, Group: "billing", DeadLetter: "dead"}
		return defaultReconcileGroup(t, kafka.Topic("refunds", cfg), tenant)
	}
	got := map[string]string{
		"sqs":                        ofQueue("eu-west-1", "https://sqs.eu-west-1.amazonaws.com/123456789012/refunds"),
		"sqs at the legacy endpoint": ofQueue("us-east-1", "https://queue.amazonaws.com/123456789012/refunds"),
		"sqs without a region":       ofQueue("eu-west-1", "http://127.0.0.1:4566/000000000000/refunds.fifo"),
		"sqs without an account":     ofQueue("eu-west-1", "http://127.0.0.1:4566/refunds"),
		"kafka":                      ofTopic(noTenant),
		"memory":                     defaultReconcileGroup(t, memqueue.New(memqueue.Config{}).Source(), noTenant),
		"fixed tenant":               ofTopic(consumer.FixedTenant("acme")),
	}
	if want := read[map[string]string](t, "reconcile-groups.json"); !maps.Equal(got, want) {
		t.Errorf("got\n%q\nwant\n%q", got, want)
	}
}

// defaultReconcileGroup returns the group that a consumer of the source stores with its claims.
func defaultReconcileGroup(t *testing.T, source queue.Source, tenant consumer.TenantSource) string {
	t.Helper()
	c, err := consumer.New(consumer.Config{
		Source: source, Store: memstore.New(), Tenant: tenant, Operation: "refund", Recovery: dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(context.Context, any) error { return nil }), Logger: slog.New(slog.DiscardHandler),
	})
	noError(t, err)
	noError(t, source.Close(t.Context()))
	return engine.FromClient(c.Dedupe()).Config().ReconcileGroup
}

// During a deploy, two versions read each other's records, so the current version must both write and recognize the
// markers of version 0.1.
func TestStoredMarkersMatchVersion01(t *testing.T) {
	t.Parallel()
	pinned := read[struct{ DecodeError, UnverifiedOperator string }](t, "markers.json")

	if got := engine.WrapDecodeError(errors.New("secret")).Error(); got != pinned.DecodeError {
		t.Errorf("got reason %q, want %q", got, pinned.DecodeError)
	}
	if got := engine.RedactDecodeError(pinned.DecodeError); strings.Contains(got, "secret") {
		t.Errorf("got %q, want the decoder's error to be hidden", got)
	}

	if got := (audit.Entry{Operator: "alice"}).AsUnverified().Operator; got != pinned.UnverifiedOperator {
		t.Errorf("got operator %q, want %q", got, pinned.UnverifiedOperator)
	}
	if !(audit.Entry{Operator: pinned.UnverifiedOperator}).IsUnverified() {
		t.Errorf("got a verified entry for the operator %q, want an unverified one", pinned.UnverifiedOperator)
	}
}
