package operator_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

var (
	key     = dedupe.Key{Operation: "refund", ID: "order-17"}
	ann     = operator.Actor{Name: "ann", Reason: "ticket 4711"}
	errDown = errors.New("timed out")
)

// newDesk returns a desk with one refund, whose handler has returned outcome.
func newDesk(outcome error) (*operator.Desk, store.Record) {
	ctx, trail := context.Background(), &audit.Memory{}
	ledger := must(dedupe.NewLedger(memory.New(), dedupe.Config{AttemptBound: 1}))
	_, _ = dedupe.Do(ctx, ledger, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", outcome })
	return &operator.Desk{Ledger: ledger, Trail: trail, Archive: trail}, must(ledger.Load(ctx, key))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// sink is an audit trail that calls a function for each entry.
type sink func(context.Context, audit.Entry) error

func (s sink) Append(ctx context.Context, entries []audit.Entry) error { return s(ctx, entries[0]) }

func brokenSink(context.Context, audit.Entry) error { return errDown }

func wantState(t *testing.T, d *operator.Desk, want store.State) {
	t.Helper()
	if got := must(d.Ledger.Load(t.Context(), key)).State; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
