package engine_test

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	records "github.com/claimonce/claimonce/store/memory"
)

// replaceRecord stores rec as another program would.
func replaceRecord(t *testing.T, s *records.Store, rec store.Record) {
	t.Helper()
	s.Delete(key)
	if _, err := s.Swap(t.Context(), key, store.AbsentAt(time.Now()), rec); err != nil {
		t.Error(err)
	}
}

func TestUSR05_RecordWithoutARequiredFieldIsDamaged(t *testing.T) {
	t.Parallel()
	for _, field := range []string{"LockedUntil", "Owner", "Fingerprint", "Mode", "Revision", "FirstAttemptAt"} {
		db := records.New()
		l := newLedger(t, db, dedupe.AtLeastOnce(), dedupe.Config{})
		rec := claimKey(t, l, key, `{}`).Record
		reflect.ValueOf(&rec).Elem().FieldByName(field).SetZero()
		replaceRecord(t, db, rec)
		if a, err := ledgertest.Engine(l).Claim(t.Context(), request(t, l, key, `{}`)); !errors.Is(err,
			store.ErrDamaged) {
			t.Errorf("claim without %s: got %v, %v, want ErrDamaged", field, a.Outcome, err)
		}
		if _, err := engine.Take(t.Context(), ledgertest.Engine(l), key, engine.TakeOptions{}); !errors.Is(err,
			store.ErrDamaged) {
			t.Errorf("take without %s: got %v, want ErrDamaged", field, err)
		}
	}
}

// A person who restores locked_until may write 0, or seconds as in expires_at. The running key must not look free.
func TestImpossibleTimeIsDamage(t *testing.T) {
	t.Parallel()
	later := time.Now().Add(time.Hour)
	for field, values := range map[string][]int64{
		"LockedUntil":    {0, later.Unix(), later.UnixMicro(), later.AddDate(-1, 0, 0).UnixMilli()},
		"RefusedSince":   {0, later.Unix(), later.UnixMicro()},
		"FirstAttemptAt": {0, later.Unix(), later.UnixMicro()},
	} {
		for _, millis := range values {
			db := records.New()
			l := newLedger(t, db, dedupe.AtLeastOnce(), dedupe.Config{})
			rec := claimKey(t, l, key, `{}`).Record
			reflect.ValueOf(&rec).Elem().FieldByName(field).Set(reflect.ValueOf(time.UnixMilli(millis)))
			replaceRecord(t, db, rec)
			if a, err := ledgertest.Engine(l).Claim(t.Context(), request(t, l, key, `{}`)); !errors.Is(err,
				store.ErrDamaged) {
				t.Errorf("%s of %d: got %v, %v, want ErrDamaged", field, millis, a.Outcome, err)
			}
		}
	}
}

func TestUSR18_OwnerRestoresALostRecord(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	for _, loss := range []string{"deleted", "before its mark", "before its claim"} {
		for herr, want := range map[error]store.State{nil: store.StateCompleted, no: store.StateUnknown} {
			for _, runs := range []time.Duration{0, 5 * time.Minute} {
				synctest.Test(t, func(t *testing.T) {
					db := records.New()
					l := newLedger(t, db, ledgertest.Marked(), dedupe.Config{})
					_, first := attemptWith(t, l, no)
					a := claimKey(t, l, key, `{}`)
					backups := map[string]store.Record{"before its mark": a.Record, "before its claim": first.Record}
					ledgertest.Run(t.Context(), a.Operation,
						func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
							_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
								db.Delete(key)
								if backup, ok := backups[loss]; ok {
									replaceRecord(t, db, backup)
								}
								time.Sleep(runs)
								return "id", errors.Join(ctx.Err(), herr)
							})
							return dedupe.Result{}, err
						})
					if got := lookedAt(t.Context(), l, key).State; got != want {
						t.Errorf("%s, then %v more: got %v, want %v", loss, runs, got, want)
					}
				})
			}
		}
	}
}

func TestUSR18_OwnerYieldsToAPossibleSuccessor(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(*testing.T, *dedupe.Ledger){
		"another worker claims": func(t *testing.T, l *dedupe.Ledger) { claimKey(t, l, key, `{}`) },
		"the lease ends":        func(*testing.T, *dedupe.Ledger) { time.Sleep(2 * time.Minute) },
	} {
		synctest.Test(t, func(t *testing.T) {
			store := records.New()
			l := newLedger(t, store, ledgertest.Marked(), dedupe.Config{})
			op := claimKey(t, l, key, `{}`).Operation
			store.Delete(key)
			meanwhile(t, l)
			if _, err := finishStep(t.Context(), op, "pay"); !errors.Is(err, dedupe.ErrLeaseLost) {
				t.Errorf("%s: got %v, want ErrLeaseLost", name, err)
			}
		})
	}
}
