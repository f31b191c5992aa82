//go:build integration

package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestServerGroupScenarios(t *testing.T) {
	t.Parallel()
	for protocol, options := range protocols() {
		for name, scenario := range groupScenarios() {
			t.Run(protocol+"/"+name, func(t *testing.T) {
				t.Parallel()
				x, server := serverFixture(t, 1, options)
				// Since Kafka 4.0, a topic rejects timestamps more than an hour ahead by default (KIP-1030).
				anyTimestamp := []kadm.AlterConfig{
					{Name: "message.timestamp.after.max.ms", Value: new("9223372036854775807")},
				}
				_, err := server.admin.AlterTopicConfigs(t.Context(), anyTimestamp, x.kafka.Topic)
				basetest.Must(t, err)
				scenario(t, x)
			})
		}
	}
}
