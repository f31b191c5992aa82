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
	if got := r.wantState(keyOf(id), store.StateRetryable).NeedsAttention != 0; got != want {
		r.t.Errorf("%s is on the attention list: %t, want %t", id, got, want)
	}
}

func TestExhaustedJobsAreDismissedButAPaymentInDoubtStays(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const dismiss = "dismiss --exhausted -o refund --reason unwanted"
		r.exhaustPayment("payment")
		r.exhaustJob("job-1")
		r.exhaustJob("job-2")
		time.Sleep(48 * time.Hour)
		r.exhaustJob("job-3")

		r.does(dismiss+" -t other --yes", 0)
		r.does(dismiss+" --older-than 1d", 0)
		r.does(dismiss+" --older-than 1d --json", 0)
		r.person, r.input = true, "no\n"
		r.does(dismiss+" --apply", exitRefused)
		r.wantListed("job-1", true)

		r.input = "yes\n"
		r.does(dismiss+" --limit 1 --apply", exitRefused)
		r.wantListed("job-2", true)
		r.does(dismiss+" --older-than 1d --yes --json", exitRefused)
		for id, listed := range map[string]bool{"payment": true, "job-1": false, "job-2": false, "job-3": true} {
			r.wantListed(id, listed)
		}

		r.does("dismiss payment -o refund -t acme --reason not~paid --yes", 0)
		r.does(dismiss+" --yes", 0)
		r.wantListed("job-3", false)
		r.golden("dismiss")
	})
}

func TestDismissTakesManyOnlyWhenToldClearly(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.exhaustJob("job")
		for line, says := range map[string]string{
			"-o refund --reason x":                              "name one operation by its key",
			"job -o refund -t acme --reason x --older-than 1d":  "--older-than needs --exhausted",
			"--exhausted job -o refund --reason x":              "neither a key",
			"--exhausted -o refund --reason x --if-revision r1": "--if-revision",
			"--exhausted --reason x":                            "--operation",
			"--exhausted -o refund":                             "--reason",
			"--exhausted -o refund --reason x --limit 0":        "--limit",
		} {
			if out := r.does("dismiss --yes "+line, exitUsage); !strings.Contains(out, says) {
				t.Errorf("dismiss %s: %q does not say %q", line, out, says)
			}
		}
		r.wantListed("job", true)
	})
}

func TestForgetRefusesAPaymentInDoubtAndNamesTheWayOut(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const payment = " payment -o refund -t acme --reason wrong~amount"
		r.exhaustPayment("payment")
		out := r.does("forget --resend me"+payment, exitRefused)
		if !strings.Contains(out, "it is in doubt") || !strings.Contains(out, "use fail and then forget") {
			t.Errorf("the preview says %q", out)
		}
		r.does("forget --resend me --yes"+payment, exitRefused)
		r.does("fail --yes"+payment, 0)
		r.does("forget --resend me --yes"+payment, 0)
	})
}

func TestInspectFollowsAHarmlessJobToItsDismissal(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const inspectJob, doubt = "inspect job -o refund -t acme", "may have taken effect"
		r.exhaustJob("job")
		r.exhaustPayment("payment")
		payment := r.does("inspect payment -o refund -t acme", 0)
		if !strings.Contains(payment, doubt) || strings.Contains(payment, "--exhausted") {
			t.Errorf("got %s, want the payment's doubt, and no dismissal in bulk", payment)
		}
		job := r.does(inspectJob, 0)
		if strings.Contains(job, doubt) || !strings.Contains(job, "\nIf its message is a dead letter:") {
			t.Errorf("got %s, want no doubt, and a redrive only if there is a dead letter", job)
		}

		r.does(nextCommand(t, job)+" --yes", exitRefused) // It leaves the payment.
		r.wantListed("job", false)
		expires := r.wantState(keyOf("job"), store.StateRetryable).ExpiresAt
		r.wantSays(inspectJob, "It was dismissed, and its record expires at "+expires.Format(time.RFC3339))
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

func TestBulkDismissalLeavesAnExhaustedJobThatIsRefusedAfterItsRedrive(t *testing.T) {
	t.Parallel()
	onCall(t, func(t *testing.T, r *rig) {
		key := dedupe.Key{Operation: "mail", ID: "m-1"}
		r.attempt(key, dedupe.NotCommitted(errors.New("bad template")))
		r.attempt(key, dedupe.Unavailable(errors.New("503")))
		for _, status := range []string{"running again", "refused for hours"} {
			wantTexts(t, r.does("dismiss --exhausted --operation mail --reason old --yes", 3), "refuses it")
			wantTexts(t, r.does("list --attention", 0), status)
			time.Sleep(4 * time.Hour)
		}
	})
}
