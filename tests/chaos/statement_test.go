package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestStatementMismatchOrMissedBugFailsTheRun(t *testing.T) {
	t.Parallel()
	stray := fakebank.Receipt{ID: "pay_1", Payment: fakebank.Payment{
		Key: "0b0e8f2c-1111-4222-8333-444455556666", Operation: "payout/k",
	}}
	for _, c := range []struct {
		paid   []fakebank.Receipt
		want   StatementCheck
		passes bool
	}{
		{nil, StatementCheck{Faults: 5, Noticed: 5}, true},
		{[]fakebank.Receipt{stray}, StatementCheck{Differences: 1}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			got, err := checkStatement(t.Context(), emptyTable(t), time.Now(), c.paid)
			if err != nil || got != c.want {
				t.Errorf("got %+v and %v, want %+v", got, err, c.want)
			}
			if err := (runResult{Statement: got}).checkGuarantees(); (err == nil) != c.passes {
				t.Errorf("%+v: unexpected result from checkGuarantees: %v", got, err)
			}
		})
	}
	if err := (runResult{Statement: StatementCheck{Faults: 5, Noticed: 4}}).checkGuarantees(); err == nil {
		t.Error("checkGuarantees succeeded even though an injected bug went undetected")
	}
}

func TestPaymentByTheWrongRouteIsADiscrepancy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, err := dedupe.NewClient(emptyTable(t), dedupe.Config{})
		if err != nil {
			t.Fatal(err)
		}
		a := statementChecker{dedupe: client, periodStart: time.Now().Add(-time.Minute)}
		paid := fakebank.Receipt{ID: "pay_1"}
		err = a.deliverRefund(t.Context(), parseOperationID("refund/k"),
			func(_ context.Context, key string) (string, error) {
				paid.Key = key
				return paid.ID, nil
			})
		if err != nil {
			t.Fatal(err)
		}
		for payer, want := range map[string]StatementCheck{"refund/k": {Agreed: 1}, "charge/k": {Differences: 1}} {
			paid.Operation = payer
			if got, err := a.compareEachRoute(t.Context(), []fakebank.Receipt{paid}); err != nil || got != want {
				t.Errorf("paid as %s: got %+v and %v, want %+v", payer, got, err, want)
			}
		}
	})
}

func emptyTable(t *testing.T) *dynamo.Store {
	t.Helper()
	cfg := awsConfig("http://aws.invalid")
	cfg.HTTPClient = awstest.New().Client()
	client := dynamodb.NewFromConfig(cfg)
	if _, err := dynamo.Setup(t.Context(), client, "records"); err != nil {
		t.Fatal(err)
	}
	records, err := dynamo.New(client, "records", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return records
}
