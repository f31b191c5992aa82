package consumer_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

func TestListedDoubtOutlastsTheWindow(t *testing.T) {
	t.Parallel()
	atSite(t, func(t *testing.T, s *site) {
		cfg := versionsOf(s.bank)["SameKey, Call"]
		s.bank.after = failing("refund", errors.New("500"))
		s.send()
		s.runFor(4*time.Hour, cfg)
		time.Sleep(100 * oneDay)
		s.bank.after, s.bank.keys = nil, nil // The provider has forgotten the key.
		s.send()
		s.runFor(time.Minute, cfg)
		s.want("refund", "listed")
	})
}

func TestOldMessageGoesOnOnlyIfItHasARecord(t *testing.T) {
	t.Parallel()
	atSite(t, func(t *testing.T, s *site) {
		cfg := versionsOf(s.bank)["LookUp, steps"]
		created := []string{queue.DefaultCreatedAtAttribute, time.Now().Format(time.RFC3339)}
		s.send(created...)
		interruptions["half done"](s, cfg)
		time.Sleep(100 * oneDay)
		s.runFor(time.Minute, cfg)
		s.want("refund book", "completed")

		time.Sleep(30 * oneDay)
		s.send(created...)
		sendTo(s.queue, refundKey.ID, `no JSON`, created...) // Its letter must not ask for a corrected copy.
		s.runFor(time.Minute, cfg)
		dead := s.queue.DeadLetters()
		if len(dead) != 2 || s.bank.effects() != "refund book" {
			t.Fatalf("got %d dead letters and the effects %q, want two, and no repeat", len(dead), s.bank.effects())
		}
		for _, d := range dead {
			if d.Letter.Reason != deadletter.OlderThanWindow {
				t.Errorf("got the reason %s, want %s", d.Letter.Reason, deadletter.OlderThanWindow)
			}
		}
	})
}

func TestOldMessageThatMayRunIsRefusedForItsBodyAlone(t *testing.T) {
	t.Parallel()
	atSite(t, func(t *testing.T, s *site) {
		cfg := versionsOf(s.bank)["LookUp, steps"]
		cfg.AcceptOlderThanWindow = "a first import"
		created := time.Now().Add(-30 * oneDay).Format(time.RFC3339)
		sendTo(s.queue, refundKey.ID, `no JSON`, queue.DefaultCreatedAtAttribute, created)
		s.runFor(time.Minute, cfg)
		if dead := s.queue.DeadLetters(); len(dead) != 1 || dead[0].Letter.Reason != deadletter.MalformedBody {
			t.Errorf("got the dead letters %+v, want one for %s", dead, deadletter.MalformedBody)
		}
	})
}

func TestLetterOfAMalformedMessageSaysWhatItsKeyHasDone(t *testing.T) {
	t.Parallel()
	for says, before := range map[string]func(*site, consumer.Config){
		"half done (finished steps: refund)": interruptions["half done"],
		"may have taken effect":              interruptions["lost answer"],
		"has taken effect":                   func(s *site, cfg consumer.Config) { s.runFor(time.Second, cfg) },
	} {
		atSite(t, func(t *testing.T, s *site) {
			cfg := versionsOf(s.bank)["AtMostOnce, steps"]
			s.send()
			before(s, cfg)
			s.queue = memory.New(memory.Config{})
			sendTo(s.queue, refundKey.ID, `{"items":17}`)
			sendTo(s.queue, refundKey.ID, `no JSON`)
			s.send(queue.DefaultCreatedAtAttribute, "yesterday")
			s.runFor(time.Minute, cfg)
			dead := s.queue.DeadLetters()
			if len(dead) != 3 {
				t.Fatalf("got %d dead letters, want 3", len(dead))
			}
			for _, d := range dead {
				if !strings.Contains(d.Letter.Detail, says+", so never resend it under another key") {
					t.Errorf("%s: got the detail %q, want it to say %q", d.Letter.Reason, d.Letter.Detail, says)
				}
			}
		})
	}
}

func TestErrorBeforeTheFirstStepLeavesNoDoubtUnderSameKey(t *testing.T) {
	t.Parallel()
	atSite(t, func(t *testing.T, s *site) {
		s.send()
		s.runFor(time.Hour, consumer.Config{
			Recovery: dedupe.SameKey(oneDay),
			Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ payment) (string, error) {
				if op.Attempt() == 1 {
					return "", errors.New("fetching the token: connection reset")
				}
				return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
					return "", dedupe.Permanent(errors.New("the card is closed"))
				})
			}),
		})
		s.want("", "failed")
	})
}

func TestBadItemInTheMiddleOfALoopSoonReachesAPerson(t *testing.T) {
	t.Parallel()
	for _, steps := range [][]string{{"pay/a=a", "pay/a=b"}, {"pay/a=a", "pay/b c=b"}, {"refund=a", "pay/b c=b"}} {
		atSite(t, func(t *testing.T, s *site) {
			s.send()
			s.runFor(3*time.Hour, consumer.Config{
				Recovery: lookUpAll(s.bank), Handler: stepsOf(s.bank.withReference, steps...),
			})
			s.want("a", "listed")
		})
	}
}

// A deploy mends a missing finder, and every message may have that fault. Before any effect, nobody needs to hurry.
func TestRefusedRoundThatMayBeTheSetupsFaultCostsNoAttempt(t *testing.T) {
	t.Parallel()
	for effects, steps := range map[string][]string{"a": {"refund=a", "tip/b=b"}, "": {"pay/b c=b"}} {
		atSite(t, func(t *testing.T, s *site) {
			s.send()
			cfg := consumer.Config{Recovery: lookUpAll(s.bank), Handler: stepsOf(s.bank.withReference, steps...)}
			for range 2 { // The fault stops the first worker.
				s.runFor(3*time.Hour, cfg)
			}
			s.want(effects, "retryable")
		})
	}
}
