package kafka_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
)

func TestCloseReportsNumberOfUncommittedRedrives(t *testing.T) {
	t.Parallel()
	const deadLetters = 600
	for _, limit := range []int{-1, 0, 128, 4096} { // At -1 each commit is rejected.
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, 1)
			x.limitMetadata(limit)
			x.kafka.Order = kafka.OrderNone
			x.produceJobs(0, deadLetters)
			s, stay := x.kafka.source(), 0
			for _, m := range takeAll(t, s) {
				if numberOf(m)%3 != 0 || s.Redrive(t.Context(), m, "work") != nil {
					stay++
				}
			}
			err := s.Close(t.Context())
			s = x.kafka.source()
			defer closeAfterLongDrain(t, s)
			again := len(takeAll(t, s)) - stay
			if (again == 0) != (limit == 4096) || (again == 0) != (err == nil) ||
				err != nil && !strings.Contains(err.Error(), fmt.Sprintf(" %d of the dead letters", again)) {
				t.Errorf("limit %d: Close returned %v, and %d dead letters were redelivered", limit, err, again)
			}
		})
	}
}

func TestCloseFailsAfterRedriveIfBrokerIsUnresponsive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produceJobs(0, 1)
		s := x.kafka.source()
		m := takeAll(t, s)[0]
		x.mute(kmsg.OffsetCommit)
		if err := s.Redrive(t.Context(), m, "work"); err != nil {
			t.Fatal(err)
		}
		if s.Close(t.Context()) == nil {
			t.Error("got no error, want one reporting that the dead letter may be redelivered")
		}
	})
}
