package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
)

// longLoop makes the shop's handler a loop with the most rounds and the longest names. Its last round ends with *last.
func (s *shop) longLoop(last *error) {
	handle := func(ctx context.Context, op *dedupe.Operation, _ any) (id string, err error) {
		for i := 0; i < rules.MaxSteps && err == nil; i++ {
			id, err = dedupe.Step(ctx, op, consoletest.Round(i), func(context.Context, string) (string, error) {
				s.runs[consoletest.Round(i)]++
				if i == rules.MaxSteps-1 {
					return "", *last
				}
				return fmt.Sprint("tr_", i), nil
			})
		}
		return id, err
	}
	s.change = func(c *consumer.Config) {
		fromTheBody(c)
		c.Handler = consumer.JSON(handle)
	}
}

func TestALongLoopIsFinishedWithThePrintedCommand(t *testing.T) {
	onEachBroker(t, func(s *shop, flags string, send func(string)) {
		last := errReset
		s.longLoop(&last)
		send(order("p-1"))
		s.work(10 * time.Minute)
		s.wantSays("redrive "+flags, "p-1", "half done")

		_, command, _ := strings.Cut(s.does("inspect p-1 -o refund -t acme", 0), "\n  claimonce finish-step ")
		command, _, _ = strings.Cut(command, "\n")
		args, err := words("claimonce finish-step " + strings.ReplaceAll(command, "…", "tr_9") + " --yes")
		consoletest.Must(s.t, err)
		if code, out, errs := s.runArgs(s.t.Context(), args); code != 0 {
			s.t.Fatalf("%q: got exit %d and %s%s, want 0", args, code, out, errs)
		}
		s.does("redrive --yes "+flags, 0)
		s.work(time.Minute)
		s.wantState(keyOf("p-1"), store.StateCompleted)
		for i := range rules.MaxSteps {
			consoletest.Equal(s.t, fmt.Sprint("runs of round ", i), s.runs[consoletest.Round(i)], 1)
		}
	})
}

// SQS cuts a letter's detail, and the record's reason comes first in it.
func TestTheLetterOfALongLoopKeepsItsWarningAndItsIdentity(t *testing.T) {
	long := errors.New(strings.Repeat("no ", rules.MaxReason))
	for _, last := range []error{dedupe.NotCommitted(long), dedupe.Permanent(long), long} {
		onCall(t, func(t *testing.T, r *rig) {
			s := openShop(r)
			s.longLoop(&last)
			s.put(s.queue, order("p-1"))
			s.work(time.Hour)
			in := &awssqs.ReceiveMessageInput{QueueUrl: new(s.queue + "-dlq"), MessageAttributeNames: []string{"All"}}
			out, err := awssqs.NewFromConfig(s.aws()).ReceiveMessage(t.Context(), in)
			if err != nil || len(out.Messages) != 1 {
				t.Fatalf("got %v and %v, want one dead letter", out, err)
			}
			for name, parts := range map[string][]string{
				"Claimonce-Detail":   {"half done", "31 in all", "never resend it under another key"},
				"Claimonce-Identity": {`"key":"p-1"`},
			} {
				got := aws.ToString(out.Messages[0].MessageAttributes[name].StringValue)
				for _, part := range parts {
					if !strings.Contains(got, part) {
						t.Errorf("%s: got %s, want %q", name, got, part)
					}
				}
			}
		})
	}
}
