package e2e_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestWorkerReportsEachProblemOfQueueAndTableOnce(t *testing.T) {
	server, err := awstest.New().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	missing := server.URL() + "/000000000000/work-missing"
	for _, c := range []struct {
		url, secret string
		says        map[string]int
	}{
		{missing, "test", map[string]int{"work-missing in region": 1, "there is no such table": 1}},
		{"", "", map[string]int{"names no queue": 1, "no credentials: set": 2, "table claimonce": 1}},
	} {
		pointSDKAt(t, server.URL(), c.secret)
		err := consumer.Run(t.Context(), consumer.Config{
			Operation: "mail", Source: sqs.Queue(c.url), Store: dynamo.Table("claimonce"),
			Handler: consumer.Job(func(context.Context, int) error { return nil }), Recovery: dedupe.AtLeastOnce(),
		})
		if !errors.Is(err, dedupe.ErrSetup) {
			t.Fatalf("got %v, want ErrSetup", err)
		}
		for part, want := range c.says {
			if got := strings.Count(err.Error(), part); got != want {
				t.Errorf("got %v\nwhich says %q %d times, want %d", err, part, got, want)
			}
		}
	}
}

// pointSDKAt replaces the machine's AWS settings.
func pointSDKAt(t *testing.T, endpoint, secret string) {
	t.Helper()
	basetest.SetAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": secret, "AWS_SECRET_ACCESS_KEY": secret,
	})
}
