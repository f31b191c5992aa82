package root_test

import (
	"context"
	"time"

	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// In these incidents the list command does not show the operation, so the worker's log must contain everything that the
// runbook needs.

func logReportsNewerVersion(d *drill) {
	d.process(nil)
	newSQSEnv(d.harness).setAttr(keyOf(drillKey).StoreID(), "co_schema", &ddb.AttributeValueMemberN{Value: "99"})
	d.processBriefly(nil)
	d.wantLogLine("a record cannot be used", "newer version", keyOf(drillKey).Hash())
}

func logReportsErrorAndTenant(d *drill) {
	d.processBriefly(errForbidden)
	d.wantLogLine("handler failed", "403 forbidden", "tenant=acme")
}

// A worker stalls and loses its lease during a payment. An operator allows a retry, so another worker pays a second
// time.
func aStalledWorkerPays(d *drill) {
	var firstKey string
	stall := func(_ context.Context, key string) (string, error) {
		firstKey = key
		grant := d.deny("PutItem")
		time.Sleep(10 * time.Minute)
		grant()
		d.exec("terminate --verified --reason unpaid --yes "+keyOf(drillKey).StoreID(), 0)
		d.exec("allow-retry --reason owed --yes "+keyOf(drillKey).StoreID()+d.revFlag(drillKey), 0)
		d.process(nil)
		return "re_90", nil
	}
	_, _ = dedupe.Do(d.t.Context(), d.dedupeClient(dedupe.Config{Logger: d.logger}), keyOf(drillKey), []byte("1"),
		dedupe.AtMostOnce(), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", stall)
		})
	if d.payments != 1 || firstKey == d.providerKey {
		d.t.Fatalf("got %d additional payments with the key %s, want one with a new key", d.payments, d.providerKey)
	}
	d.wantLogLine("effect by lost owner", "provider_keys", "pay="+firstKey, "pay="+d.providerKey)
	d.wantAbsent(d.workerLog.String(), drillKey)
}
