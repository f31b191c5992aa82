package main

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// attempt runs the operation once, with this outcome.
func (r *rig) attempt(key dedupe.Key, outcome error) {
	_, _ = dedupe.Do(r.t.Context(), r.ledger(dedupe.Config{AttemptBound: 1}), key, []byte(`{}`), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", outcome })
}

func wantTexts(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("got no %q in:\n%s", text, got)
		}
	}
}

func TestTimeAloneListsARefusedOperationAndAPersonCanFailItBetweenRetries(t *testing.T) {
	t.Parallel()
	onCall(t, func(t *testing.T, r *rig) {
		key, forbidden := dedupe.Key{Operation: "capture", ID: "o-52"}, dedupe.Unavailable(errors.New("403"))
		r.attempt(key, forbidden)
		time.Sleep(4*time.Hour - time.Minute)
		wantTexts(t, r.does("list --attention", 0), "nothing found")
		time.Sleep(time.Minute)
		wantTexts(t, r.does("list --attention", 0), "retryable, refused for hours", "403", "o-52")
		wantTexts(t, r.does("inspect o-52 --operation capture", 0),
			"refused since", "Do nothing by hand", "claimonce fail")
		wantTexts(t, r.does("inspect o-52 --operation capture --json", 0), `"long_refused":true`, `"refused_since"`)

		const fail = "fail o-52 --operation capture --reason cancelled"
		suggested := regexp.MustCompile(`--if-revision \w+`).FindString(r.does(fail, 0))
		wantTexts(t, suggested, "--if-revision")
		r.attempt(key, forbidden)
		r.does(fail+" --yes "+suggested, 0)
		r.wantState(key, store.StateFailed)
		wantTexts(t, r.does("list --attention", 0), "nothing found")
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

func TestRedriveSaysIfARetryOnlyAddsNulls(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		s.change = func(cfg *consumer.Config) {
			cfg.Handler = consumer.JSON(func(context.Context, *dedupe.Operation, any) (string, error) {
				return "paid", nil
			})
		}
		for _, body := range []string{`{"cents":1}`, `{"cents":1,"note":null}`, `{"cents":2}`} {
			r.does("send --queue refunds order-1 "+body, 0)
			s.work(time.Minute)
		}
		out := r.does("redrive -o refund --queue refunds", 0)
		if strings.Count(out, "only adds null fields") != 1 || strings.Count(out, "compare it with") != 1 {
			t.Errorf("got %s, want one letter with each advice", out)
		}
	})
}
