package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestTheBooksDecideTheVerdict(t *testing.T) {
	t.Parallel()
	stray := psp.Receipt{ID: "pay_1", Payment: psp.Payment{Key: "0b0e8f2c-1111-4222-8333-444455556666"}}
	for _, c := range []struct {
		paid   []psp.Receipt
		want   Books
		passes bool
	}{
		{nil, Books{Faults: 5, Noticed: 5}, true},
		{[]psp.Receipt{stray}, Books{Differences: 1}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			got, err := checkBooks(t.Context(), emptyTable(t), time.Now(), c.paid)
			if err != nil || got != c.want {
				t.Errorf("got %+v and %v, want %+v", got, err, c.want)
			}
			if err := (result{Books: got}).verdict(); (err == nil) != c.passes {
				t.Errorf("%+v: got the verdict %v", got, err)
			}
		})
	}
	if err := (result{Books: Books{Faults: 5, Noticed: 4}}).verdict(); err == nil {
		t.Error("an overlooked fault passes")
	}
}

func emptyTable(t *testing.T) *dynamo.Store {
	t.Helper()
	cfg := local("http://aws.invalid")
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
