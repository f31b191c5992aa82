package cli

import (
	"context"
	"crypto/tls"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestMSKLoginUsesTLSAndTheCurrentAWSCredentials(t *testing.T) {
	current := aws.Credentials{AccessKeyID: "AKID", SecretAccessKey: "secret"}
	env := Env{LoadAWSConfig: func(context.Context, string) (aws.Config, error) {
		retrieve := func(context.Context) (aws.Credentials, error) { return current, nil }
		return aws.Config{Credentials: aws.CredentialsProviderFunc(retrieve)}, nil
	}}
	k := &queueflags.KafkaFlags{Brokers: []string{"localhost:1"}, SASLMechanism: "aws_msk_iam"}
	basetest.Must(t, k.ValidateConnection())
	basetest.Must(t, (&Brokers{env}).LoadKafkaCredentials(t.Context(), k))
	client, err := k.NewClient()
	basetest.Must(t, err)
	defer client.Close()
	if client.OptValue(kgo.DialTLSConfig).(*tls.Config) == nil {
		t.Error("got a client without TLS, want TLS to protect the signature")
	}
	mechanism := client.OptValue(kgo.SASL).([]sasl.Mechanism)[0]
	for _, token := range []string{"first-token", "renewed-token"} {
		current.SessionToken = token
		_, login, err := mechanism.Authenticate(t.Context(), "b-1.shop.abc.c2.kafka.eu-west-1.amazonaws.com:9098")
		basetest.Must(t, err)
		wantTexts(t, string(login), "AKID/", "/eu-west-1/kafka-cluster/", token)
	}
}

func wantTexts(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("missing %q in:\n%s", text, got)
		}
	}
}
