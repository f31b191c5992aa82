//go:build integration

package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A short lease and a small clock skew reduce how long the reconciler has to wait.
const (
	lease = 10 * time.Second
	skew  = 2 * time.Second
)

var (
	errLost   = errors.New("the bank's response was lost")
	scanOften = reconcile.Config{ScanInterval: 20 * time.Second}
)

// pay simulates the outcome named in the message body.
func pay(_ context.Context, key, outcome string) (string, error) {
	switch outcome {
	case "declined":
		return "", dedupe.Permanent(errors.New("the account is closed"))
	case "lost":
		return "", errLost
	}
	return "tx_" + key, nil
}

func lookup(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	return "tx_" + q.DownstreamKey, true, nil
}

// worker runs a worker with its reconciler and an audit trail. Its IAM user is named after the operation.
func (d *deployment) worker(t *testing.T, operation, queue string) {
	t.Helper()
	d.forbidDenials(t)
	d.claimonce(t, operation, "doctor", "--as-worker", "-o", operation, "--queue", d.Queues[queue])

	d.signIn(t, operation)
	trail := must(audit.New(must(dynamoaudit.Open(t.Context(), auditTable, dynamoaudit.Config{})), audit.Config{}))
	t.Cleanup(func() { check(t, trail.Close(context.WithoutCancel(t.Context()))) })
	cfg := consumer.Config{
		Operation: operation,
		Source:    sqs.Queue(d.Queues[queue]),
		Store:     dynamo.Table(table),
		Handler:   consumer.Call(pay),
		Recovery:  reconcile.Lookup(time.Second, lookup),
		Dedupe:    dedupe.Config{Lease: lease, MaxClockSkew: skew, Observe: trail.Observe},
	}
	cfg.Reconciler = scanOften
	background(t, must(consumer.New(cfg)).Run)

	for _, outcome := range []string{"paid", "paid", "declined", "lost"} {
		d.claimonce(t, "operator", "send", "--queue", queue, outcome, `"`+outcome+`"`)
	}
	d.awaitRecord(t, dedupe.Key{Operation: operation, ID: "paid"}, `"state":"completed"`)
	d.awaitRecord(t, dedupe.Key{Operation: operation, ID: "declined"}, `"state":"failed`)
	d.awaitRecord(t, dedupe.Key{Operation: operation, ID: "lost"}, `"state":"completed"`)
	d.claimonce(t, "operator", "doctor", "-o", operation, "--queue", queue)
	d.awaitCall(t, operation, "dynamodb:GetItem", "~region")
	d.awaitCall(t, operation, "dynamodb:BatchWriteItem", auditTable)
	d.awaitScan(t, operation)
}

func (d *deployment) awaitRecord(t *testing.T, key dedupe.Key, text string) {
	t.Helper()
	waitUntil(t, key.ID+" with "+text, func() bool {
		out, _ := d.command(t.Context(), "viewer", d.cli,
			"inspect", "--json", "-o", key.Operation, "-t", key.Tenant, key.ID)
		return strings.Contains(string(out), text)
	})
}

func (d *deployment) awaitScan(t *testing.T, user string) {
	t.Helper()
	d.awaitCall(t, user, "dynamodb:Query", "index/attention")
	d.awaitCall(t, user, "dynamodb:PutItem", "~checkpoint")
	// The startup check also scans once, so wait for an additional scan.
	scans := func() int { return len(d.logged("allowed " + user + " dynamodb:Scan")) }
	before := scans()
	waitUntil(t, "a scan by "+user, func() bool { return scans() > before })
}

// reconciler checks that a standalone reconciler resolves an unknown outcome left by a service that has no reconciler.
func (d *deployment) reconciler(t *testing.T) {
	d.forbidDenials(t)
	clientOf := func(user string) *dedupe.Client {
		d.signIn(t, user)
		cfg := dedupe.Config{ReconcileGroup: "shop", Lease: lease, MaxClockSkew: skew}
		return must(dedupe.NewClient(dynamo.Table(table), cfg))
	}
	key := dedupe.Key{Tenant: "acme", Operation: "charge", ID: "lost"}
	recovery := reconcile.Lookup(time.Second, reconcile.Step("pay", lookup))
	_, err := dedupe.Do(t.Context(), clientOf("charge"), key, []byte("null"), recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "", errLost })
		})
	if !errors.Is(err, errLost) {
		t.Fatalf("got %v, want errLost", err)
	}

	background(t, must(reconcile.New(clientOf("reconciler"), key.Operation, recovery, scanOften)).Run)
	d.awaitRecord(t, key, "tx_")
	d.awaitScan(t, "reconciler")
}

// operator runs CLI commands, as the operator and the viewer, on the records and dead letters that the workers left.
func (d *deployment) operator(t *testing.T) {
	d.forbidDenials(t)
	t.Setenv("CLAIMONCE_AUDIT_TABLE", auditTable)
	for _, c := range []struct{ user, command, want string }{
		{"operator", "table check", ""},
		{"operator", "doctor -o mail --queue mails --function claimonce-mail", ""},
		{"operator", "list --state completed --json", "refundpaid"},
		{"operator", "allow-retry -o refund declined --reason reopened --yes", ""},
		{"operator", "redrive -o refund --queue refunds --yes", ""},
		{"viewer", "list", ""},
		{"viewer", "decisions", "reopened"},
	} {
		if out := d.claimonce(t, c.user, strings.Fields(c.command)...); !strings.Contains(out, c.want) {
			t.Errorf("%s: got\n%swant it to contain %q", c.command, out, c.want)
		}
	}
	d.awaitCall(t, "operator", "sqs:DeleteMessage", "refunds-dlq")
}

// denials checks that the policies are enforced, without which the other subtests would prove nothing. Each denied
// request must succeed for a different user, which shows that IAM is the only reason for the failure.
func (d *deployment) denials(t *testing.T) {
	onTable := func(fields string) string { return fmt.Sprintf(`{"TableName": %q%s}`, table, fields) }
	item := func(id string) string { return onTable(`, "Item": {"id": {"S": "` + id + `"}}`) }
	key := func(id string) string { return onTable(`, "Key": {"id": {"S": "` + id + `"}}`) }
	region := onTable(`, "Item": {"id": {"S": "~region"}, "co_active_region": {"S": "us-east-1"}}`)
	receive := fmt.Sprintf(`{"QueueUrl": %q, "WaitTimeSeconds": 1}`, d.Queues["payouts.fifo"])
	decision := fmt.Sprintf(`{"RequestItems": {%q: [{"DeleteRequest": {"Key": %s}}]}}`,
		auditTable, `{"operation": {"S": "decisions"}, "entry_at": {"S": "1"}}`)

	for _, c := range []struct{ denied, allowed, action, body string }{
		{"refund", "payout", "dynamodb:PutItem", item("0:6:payoutprobe")},
		{"viewer", "reconciler", "dynamodb:PutItem", item("0:6:payoutprobe")},
		{"payout", "operator", "dynamodb:DeleteItem", key("0:6:payoutprobe")},
		{"reconciler", "operator", "dynamodb:DeleteItem", key("0:6:payoutprobe")},
		{"charge", "viewer", "dynamodb:GetItem", key("5:other6:chargeprobe")},
		{"refund", "operator", "dynamodb:PutItem", region},
		{"refund", "operator", "dynamodb:BatchWriteItem", decision},
		{"charge", "refund", "dynamodb:Scan", onTable("")},
		{"viewer", "reconciler", "dynamodb:Scan", onTable("")},
		{"operator", admin, "dynamodb:UpdateTable", onTable(`, "DeletionProtectionEnabled": false`)},
		{"refund", "payout", "sqs:ReceiveMessage", receive},
		{"reconciler", "operator", "sqs:ReceiveMessage", receive},
	} {
		_, err := d.call(t.Context(), c.denied, c.action, c.body)
		if !strings.Contains(fmt.Sprint(err), "AccessDenied") || len(d.logged("denied "+c.denied+" "+c.action)) == 0 {
			t.Errorf("%s, %s %s: got %v, want a logged AccessDenied", c.denied, c.action, c.body, err)
		}
		if _, err := d.call(t.Context(), c.allowed, c.action, c.body); err != nil {
			t.Errorf("%s, %s: %v", c.allowed, c.body, err)
		}
	}

	_, err := d.command(t.Context(), "refund", d.cli, "doctor", "-o", "payout", "--queue", d.Queues["refunds"])
	if !strings.Contains(fmt.Sprint(err), "PutItem") {
		t.Errorf("doctor with another operation's policy: got %v, want an error that mentions PutItem", err)
	}
}
