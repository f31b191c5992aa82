package reconcile_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// With HideErrors the log quotes no error of the application, and still names the record of each incident.
func TestTheLogQuotesNoPayload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		logger := slog.New(slog.NewTextHandler(&b, nil))
		secret := errors.New("no such card of Jane Roe")
		l := ledgerWith(t, memory.New(), marked, dedupe.Config{
			HideErrors: true,
			Sender: outbox.SendFunc(func(context.Context, store.Dispatch) error {
				return secret
			}),
		})
		suspects(t, l, 1)
		ledgertest.Run(t.Context(), claim(t, l, 2).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, outbox.Send(ctx, op, dedupe.Outgoing{To: "q", Body: []byte("one")})
			})
		time.Sleep(5 * time.Minute)
		by := lookUp(func(context.Context, reconcile.Question) (string, bool, error) {
			return "", false, secret
		})
		w := &watch{}
		r := newRunner(t, l, by,
			with(func(c *config) { c.GiveUp, c.Logger, c.Observe = 1, logger, w.observe }))
		c, err := r.RunOnce(t.Context())
		if err != nil || c.StillUnknown != 1 || c.GivenUp != 1 || c.NotSent != 1 {
			t.Fatalf("%+v, %v", c, err)
		}
		lines := strings.Split(strings.TrimSpace(b.String()), "\n")
		if len(lines) != 3 || strings.Contains(b.String(), "Jane") ||
			strings.Contains(b.String(), "error=") || strings.Count(b.String(), " err=") != 2 {
			t.Errorf("logged\n%s", b.String())
		}
		for _, line := range lines {
			if !strings.Contains(line, "tenant=") || !strings.Contains(line, "key_hash=") ||
				!strings.Contains(line, "operation=pay") {
				t.Errorf("%q names no record", line)
			}
		}
		for _, e := range w.events {
			if e.Err != nil && !errors.Is(e.Err, secret) {
				t.Errorf("Observe got %v, want the error itself", e.Err)
			}
		}
	})
}

func TestAFindersErrorIsInTheLedgersLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		cfg := dedupe.Config{Logger: slog.New(slog.NewTextHandler(&b, nil))}
		l := ledgerWith(t, memory.New(), marked, cfg)
		suspects(t, l, 1)
		time.Sleep(5 * time.Minute)
		by := lookUp(func(context.Context, reconcile.Question) (string, bool, error) {
			return "", false, errors.New("401 bad token")
		})
		if _, err := newRunner(t, l, by, with(func(*config) {})).RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		if want := `err="401 bad token"`; !strings.Contains(b.String(), want) {
			t.Errorf("got %s, want %s", &b, want)
		}
	})
}
