package kafkaadmin_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
	"github.com/claimonce/claimonce/queue"
)

func TestMalformedBrokerIsRejectedWithoutQuotingIt(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"ann:secret@localhost:1", "SASL_SSL://localhost:1"} {
		cfg := kafka.Config{Brokers: []string{address}, DeadLetter: "dead"}
		_, err := kafkaadmin.Queue{Topic: "work", Config: cfg}.Depth(t.Context())
		if !errors.Is(err, queue.ErrMisconfigured) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want ErrMisconfigured without the password", err)
		}
	}
}
