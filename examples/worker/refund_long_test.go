//go:build long

package main

import (
	"context"
	"strings"
	"testing"

	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The demo substitutes its own source and store, so only this test covers the ones that users get by copying refund.go.
func TestRunConsumesQueueConfiguredByEnvironment(t *testing.T) {
	stack := newIsolatedStack(t)
	refund := Refund{Charge: "ch_1", Amount: "687.20", Currency: "CHF"}
	m := consumertest.Message("refund-17", refund, "Tenant", "acme")
	stack.Send(m, m)

	var bank recordingBank
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, &bank) }()
	stack.Wait()
	stop()
	if err := <-ended; err != nil || len(bank.paid) != 1 {
		t.Errorf("got error %v and payments %v, want one payment", err, bank.paid)
	}
}

// newIsolatedStack starts a new emulator and points the environment at it. It avoids the developer's own server, which
// may already have a table named "claimonce".
func newIsolatedStack(t *testing.T) *localtest.Stack {
	t.Helper()
	for _, service := range []string{"", "_SQS", "_DYNAMODB"} {
		t.Setenv("AWS_ENDPOINT_URL"+service, "")
	}
	stack := localtest.New(t)
	for _, variable := range stack.Env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	t.Setenv("QUEUE_URL", stack.QueueURL)
	env, err := awsconfig.LoadDefaultConfig(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dynamo.Setup(t.Context(), dynamodb.NewFromConfig(env), "claimonce"); err != nil {
		t.Fatal(err)
	}
	return stack
}
