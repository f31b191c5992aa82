package consumer_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

func TestMessageDatedMonthsAheadNeverRunsTwice(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(_ *testing.T, s *deployEnv) {
		payday := time.Now().Add(90 * oneDay).UTC().Format(time.RFC3339)
		for range 8 { // The last copies are sent after the record has expired, and are too old.
			s.send(queue.DefaultCreatedAtAttribute, payday)
			s.runFor(time.Second, consumer.Config{Handler: refundJob(s.bank), Recovery: dedupe.AtMostOnce()})
			time.Sleep(31 * oneDay)
		}
		if got := s.bank.effects(); got != "refund" {
			s.t.Errorf("got the effects %q, want one refund", got)
		}
	})
}
