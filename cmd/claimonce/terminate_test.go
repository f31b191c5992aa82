package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// exhaustJob uses up the attempts of a job whose repeat is harmless.
func (r *rig) exhaustJob(id string) {
	_, _ = dedupe.Do(r.t.Context(), r.ledger(dedupe.Config{AttemptBound: 1}), keyOf(id), []byte("1"),
		dedupe.AtLeastOnce(), func(context.Context, *dedupe.Operation) (int, error) { return 0, errReset })
	time.Sleep(time.Minute)
}

// exhaustPayment uses up the attempts of a payment that may have been made.
func (r *rig) exhaustPayment(id string) {
	_, _ = dedupe.Do(r.t.Context(), r.ledger(dedupe.Config{AttemptBound: 1}), keyOf(id), []byte("1"),
		dedupe.SameKey(24*time.Hour), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "", errReset })
		})
	time.Sleep(time.Minute)
}

func (r *rig) wantListed(id string, want bool) {
	r.t.Helper()
	state := store.StateTerminated
	if want {
		state = store.StateRetryable
	}
	if got := r.wantState(keyOf(id), state).Attention.Reasons != 0; got != want {
		r.t.Errorf("%s is on the attention list: %t, want %t", id, got, want)
	}
}

func TestExhaustedJobsAreTerminatedButAPaymentInDoubtStays(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const terminate = "terminate --exhausted -o refund --reason unwanted"
		r.exhaustPayment("payment")
		r.exhaustJob("job-1")
		r.exhaustJob("job-2")
		time.Sleep(48 * time.Hour)
		r.exhaustJob("job-3")

		r.does(terminate+" -t other --yes", 0)
		r.does(terminate+" --older-than 1d", 0)
		r.does(terminate+" --older-than 1d --json", 0)
		r.person, r.input = true, "no\n"
		r.does(terminate+" --apply", exitRefused)
		r.wantListed("job-1", true)

		r.input = "yes\n"
		r.does(terminate+" --limit 1 --apply", exitRefused)
		r.wantListed("job-2", true)
		r.does(terminate+" --older-than 1d --yes --json", exitRefused)
		for id, listed := range map[string]bool{"payment": true, "job-1": false, "job-2": false, "job-3": true} {
			r.wantListed(id, listed)
		}

		r.does("terminate payment -o refund -t acme --reason not~paid --verified --yes", 0)
		r.does(terminate+" --yes", 0)
		r.wantListed("job-3", false)
		r.golden("terminate-exhausted")
	})
}

func TestTerminateTakesManyOnlyWhenToldClearly(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.exhaustJob("job")
		for line, says := range map[string]string{
			"-o refund --reason x":                              "name one operation by its key",
			"job -o refund -t acme --reason x --older-than 1d":  "--older-than needs --exhausted",
			"--exhausted job -o refund --reason x":              "takes no KEY",
			"--exhausted -o refund --reason x --if-revision r1": "--if-revision",
			"--exhausted --reason x":                            "--operation",
			"--exhausted -o refund":                             "--reason",
			"--exhausted -o refund --reason x --limit 0":        "--limit",
		} {
			if out := r.does("terminate --yes "+line, exitUsage); !strings.Contains(out, says) {
				t.Errorf("terminate %s: %q does not say %q", line, out, says)
			}
		}
		r.wantListed("job", true)
	})
}

func TestInspectFollowsAHarmlessJobToItsTermination(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const inspectJob, doubt = "inspect job -o refund -t acme", "may have taken effect"
		r.exhaustJob("job")
		r.exhaustPayment("payment")
		payment := r.does("inspect payment -o refund -t acme", 0)
		if !strings.Contains(payment, doubt) || strings.Contains(payment, "--exhausted") {
			t.Errorf("got %s, want the payment's doubt, and no termination in bulk", payment)
		}
		job := r.does(inspectJob, 0)
		if strings.Contains(job, doubt) || !strings.Contains(job, "\nIf its message is a dead letter:") {
			t.Errorf("got %s, want no doubt, and a redrive only if there is a dead letter", job)
		}

		r.does(nextCommand(t, job)+" --yes", exitRefused) // It leaves the payment.
		r.wantListed("job", false)
		expires := r.wantState(keyOf("job"), store.StateTerminated).ExpiresAt
		r.wantSays(inspectJob, "An operator terminated it", expires.Format(time.RFC3339))
	})
}

func TestARedriveDoesNotMarkAHarmlessJob(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		s.change = func(c *consumer.Config) {
			c.Recovery = dedupe.AtLeastOnce()
			c.Handler = consumer.Job(func(context.Context, any) error { return errReset })
		}
		s.send("job")
		s.work(time.Hour)
		if out := r.does("redrive "+onSQS, 0); !strings.Contains(out, "1 to send back") || strings.Contains(out, "!") {
			t.Errorf("got %s, want one letter without a mark", out)
		}
	})
}

func TestBulkTerminationLeavesAnExhaustedJobThatIsRefusedAfterItsRedrive(t *testing.T) {
	t.Parallel()
	onCall(t, func(t *testing.T, r *rig) {
		key := dedupe.Key{Operation: "mail", ID: "m-1"}
		r.attempt(key, dedupe.NotCommitted(errors.New("bad template")))
		r.attempt(key, dedupe.Unavailable(errors.New("503")))
		for _, status := range []string{"running again", "refused for hours"} {
			wantTexts(t, r.does("terminate --exhausted --operation mail --reason old --yes", 3), "refuses it")
			wantTexts(t, r.does("list --attention", 0), status)
			time.Sleep(4 * time.Hour)
		}
	})
}

func TestInspectPrintsVerifiedOnlyUnderTheOperatorsFinding(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.exhaustPayment("in-doubt")
		r.leave("allowed", true, errReset)
		r.does("allow-retry allowed -o refund -t acme --reason unpaid --yes", 0)
		r.leave("half-done", true, errReset)
		r.does("complete-step half-done -o refund -t acme --step charge --provider-id re_1 --reason paid --yes", 0)
		for id, finding := range map[string]string{
			"in-doubt": "no effect", "allowed": "no effect", "half-done": "no effect beyond the completed steps",
		} {
			r.wantSays("inspect -o refund -t acme "+id, "You have asked the provider, and it shows "+finding+
				":\n  claimonce terminate "+keyOf(id).StoreID()+" --reason '…' --verified\n")
		}
		r.exhaustJob("job")
		r.wantSays("inspect job -o refund -t acme", "claimonce terminate 4:acme6:refundjob --reason '…'\n")
	})
}

func TestTerminateQueuedRefusesAKeyThatMayStopNothing(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const terminate = "terminate --queued --reason wrong --yes "
		before := r.standing()
		wantTexts(t, r.does(terminate+"order-1", exitUsage), "--operation")
		wantTexts(t, r.does(terminate+"-o refund 50%off", exitUsage), "%25")
		wantTexts(t, r.does(terminate+"-o refund 4:acme6:refundorder-1", exitUsage), "a key or a whole id")
		r.does(terminate+"-t other 4:acme6:refundorder-1", exitUsage)
		r.does(terminate+"-o refund hash:af23161d126f788c", exitNothing)
		if r.standing() != before {
			t.Error("a refused command has changed the table")
		}
		r.wantSays(terminate+"-o refund -t acme --key-characters # order#1 --json", "misspelled")
		r.wantSays("list --state terminated --json", `"key":"order#1"`, `"imported":true`)
	})
}

func TestEachCommandSaysThatAGivenUpJobMayHaveTakenEffect(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const doubt = "may have taken effect"
		s, failure := openShop(r), errReset
		s.change = func(c *consumer.Config) {
			c.Recovery = dedupe.AtLeastOnce()
			c.Handler = consumer.Job(func(context.Context, any) error { return dedupe.GiveUp(failure, nil) })
		}
		s.send("job")
		s.work(time.Minute)
		r.wantSays("inspect job -o refund -t acme", "terminated, given up", doubt, "may have told")
		wantTexts(t, r.does("redrive --yes "+onSQS, exitRefused), doubt, "allow-retry")
		r.wantSays("allow-retry job -o refund -t acme --reason asked --resend me --yes", doubt, "may have told")
		r.does("redrive --yes "+onSQS, 0)

		failure = dedupe.NotCommitted(errors.New("bad template"))
		s.work(time.Minute)
		r.wantState(keyOf("job"), store.StateTerminated)
	})
}
