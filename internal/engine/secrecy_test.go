package engine_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/digester"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// OPS-08: whatever goes wrong, neither a raw key nor the payload is in an error or a log line.
func TestOPS08_NoKeyAndNoPayloadInErrorsAndLogs(t *testing.T) {
	t.Parallel()
	const secretID, card = "jane@example.com-4242", "4111111111111111"
	secret := dedupe.Key{Tenant: "acme", Operation: "refund", ID: secretID}
	body := `{"card":` + card + `,"card_text":"` + card + `"}`
	said := &collector{}
	cfg := dedupe.Config{
		AttemptBound: 2, KeyCharacters: "@.",
		Logger: slog.New(slog.NewJSONHandler(said, &slog.HandlerOptions{Level: slog.LevelDebug, AddSource: true})),
	}
	bubble(t, byMode["marked"], cfg, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		ctx := t.Context()
		add := func(err error) {
			t.Helper()
			if err == nil {
				t.Error("an error was expected")
			}
			said.print(err, fmt.Sprintf("%+v", err))
		}
		// The key and the request.
		if got := fmt.Sprintf("%s", request(t, l, secret, body)); strings.Contains(got, card) {
			t.Errorf("got %s, want a request to print without its body", got)
		}
		strict := newLedger(t, ln, dedupe.AtLeastOnce(), dedupe.Config{})
		add(strict.ValidateKey(secret))
		_, err := ledgertest.Engine(strict).Claim(ctx, engine.Request{Key: secret, Digest: "x"})
		add(err)
		_, err = ledgertest.Engine(l).Claim(ctx, engine.Request{Key: secret})
		add(err)
		_, err = ledgertest.Engine(l).Request(secret, []byte(body+card))
		add(err)
		_, err = ledgertest.Do(ctx, l, secret, []byte(body+card),
			func(context.Context, *dedupe.Operation) (int, error) { return 0, nil })
		add(err)

		// The store, a mismatch, another owner.
		ln.Fail(neverArrives, neverArrives, neverArrives, neverArrives)
		_, err = ledgertest.Engine(l).Claim(ctx, request(t, l, secret, body))
		add(err)
		op := claimKey(t, l, secret, body).Operation
		for _, b := range []string{body, `{"card":1}`} {
			a := claimKey(t, l, secret, b)
			add(a.Err(secret))
			if a.Outcome == dedupe.OutcomeMismatch {
				said.print(a)
			}
		}

		// A panic, a bad step, a lost lease, an exhausted operation.
		_, err = finishStep(ctx, op, card+" "+secretID)
		add(err)
		s := ledgertest.Run(ctx, op,
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) { panic(body) })
		add(s.HandlerErr)
		op = claimKey(t, l, secret, body).Operation
		ln.Set(neverArrives)
		time.Sleep(66 * time.Second)
		ln.Set(noFault)
		add(claimKey(t, l, secret, body).Err(secret))
		_, err = finishStep(ctx, op, "charge")
		add(err)
		s = ledgertest.Run(ctx, op, returning(nil))
		add(s.Err)
		add(s.HandlerErr)

		// Reconcilers, operators, a replay that does not fit.
		_, err = engine.Take(ctx, ledgertest.Engine(l), secret, engine.TakeOptions{})
		add(err)
		_, err = decision.Resolve(ctx, l, lookedAt(ctx, l, secret), "ann", "looked", store.StateRetryable, nil)
		add(err)
		_, err = decision.Override(ctx, l, lookedAt(ctx, l, secret), rules.Override{})
		add(err)
		_, err = ledgertest.Do(ctx, l, secret, []byte(body),
			func(context.Context, *dedupe.Operation) (json.Number, error) { return card, nil })
		if err != nil {
			t.Error(err)
		}
		_, err = ledgertest.Do(ctx, l, secret, []byte(body),
			func(context.Context, *dedupe.Operation) (int8, error) { return 0, nil })
		add(err)
		_, err = ledgertest.Do(ctx, l, secret, []byte(body),
			func(context.Context, *dedupe.Operation) ([]bool, error) { return nil, nil })
		add(err)
		ln.Skew = time.Hour
		ln.Set(neverArrives)
		_, err = l.Load(ctx, secret)
		add(err)

		// A key in a log line of the application's.
		said.print(secret, fmt.Sprintf("%v %+v %#v %s %q", secret, secret, secret, secret, secret),
			fmt.Sprintf("%+v", ln.Get(secret)), ln.Get(secret).Key)
		slog.New(slog.NewJSONHandler(said, nil)).Info("x", "key",
			secret, "group", slog.GroupValue(slog.Any("key", secret)))
	})
	text := said.String()
	for _, private := range []string{secretID, "jane", card} {
		if i := strings.Index(text, private); i >= 0 {
			t.Errorf("%q is in what was said: …%q…", private, text[max(i-200, 0):min(i+50, len(text))])
		}
	}
	if !strings.Contains(text, secret.Hash()) {
		t.Error("the key's hash is nowhere: errors cannot be found in logs")
	}
	if strings.Count(text, "\n") < 20 || !strings.Contains(text, "lease passed without an outcome") {
		t.Errorf("the test collected too little: %s", text)
	}
}

type collector struct{ basetest.Page }

func (c *collector) print(vs ...any) {
	for _, v := range vs {
		fmt.Fprintf(c, "%v\n", v)
	}
}

// The texts of the errors' causes are part of what is promised: clients see them as codes.
func TestErrorCodes(t *testing.T) {
	t.Parallel()
	for want, err := range map[string]error{
		"idempotency_key_missing":   dedupe.ErrMissingKey,
		"idempotency_key_malformed": dedupe.ErrMalformedKey, "idempotency_key_reuse": dedupe.ErrKeyReuse,
		"request_in_progress": dedupe.ErrInProgress, "outcome_pending": dedupe.ErrOutcomePending,
		"attempts_exhausted": dedupe.ErrExhausted,
		"older_than_window":  dedupe.ErrOlderThanWindow,
	} {
		if err.Error() != want {
			t.Errorf("got %q, want %q", err, want)
		}
	}
	_, ok := errors.AsType[*digester.Error](&engine.Error{Op: "claim", Key: key, Err: &digester.Error{}})
	if !ok {
		t.Error("an *Error hides its cause")
	}
}
