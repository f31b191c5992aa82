package psp_test

import (
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/psp"
)

func open(t *testing.T, cfg psp.Config) (*psp.Provider, *psp.Client) {
	t.Helper()
	p, err := psp.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(p)
	t.Cleanup(func() {
		s.Close()
		_ = p.Close()
	})
	return p, psp.NewClient(s.URL, 5*time.Second, s.Client().Transport)
}

func pay(key, reference string) psp.Payment {
	return psp.Payment{Key: key, Operation: "op", Reference: reference, Amount: "12.50", Currency: "EUR"}
}

// What a kind of provider does with a key that it gets again.
func TestKinds(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind    psp.Kind
		memory  time.Duration
		charges int
	}{
		{psp.Plain, 0, 2},
		{psp.Recognises, 0, 1},
		{psp.Voids, 0, 1},
		{psp.Forgets, time.Hour, 1},
		{psp.Forgets, time.Nanosecond, 2},
	} {
		t.Run(string(c.kind), func(t *testing.T) {
			t.Parallel()
			p, client := open(t, psp.Config{Kind: c.kind, Memory: c.memory})
			for range 2 {
				if _, err := client.Pay(t.Context(), pay("k", "r")); err != nil {
					t.Fatal(err)
				}
			}
			if got := len(p.Ledger()); got != c.charges {
				t.Errorf("%d charges, want %d", got, c.charges)
			}
		})
	}
}

// The refusals: no money was moved. For what leaves that open see late_test.go.
func TestFaults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		reference string
		err       error
		charges   int
	}{
		{"down", psp.ErrDown, 0}, {"declined", psp.ErrDeclined, 0}, {"poor", psp.ErrDeclined, 0},
	} {
		t.Run(c.reference, func(t *testing.T) {
			t.Parallel()
			p, client := open(t, psp.Config{Kind: psp.Recognises})
			_, err := client.Pay(t.Context(), pay("k", "ref_"+c.reference))
			if !errors.Is(err, c.err) {
				t.Errorf("got %v, want %v", err, c.err)
			}
			if got := len(p.Ledger()); got != c.charges {
				t.Errorf("%d charges, want %d", got, c.charges)
			}
		})
	}
}

// A key that was declined stays declined; the next one is not.
func TestRefusalsAreKeptUnderTheKey(t *testing.T) {
	t.Parallel()
	_, client := open(t, psp.Config{Kind: psp.Voids})
	for range 2 {
		if _, err := client.Pay(t.Context(), pay("k1", "ref_poor")); !errors.Is(err, psp.ErrDeclined) {
			t.Errorf("got %v, want a refusal", err)
		}
	}
	if _, err := client.Pay(t.Context(), pay("k2", "ref_poor")); err != nil {
		t.Error(err)
	}
}

func TestVoid(t *testing.T) {
	t.Parallel()
	p, client := open(t, psp.Config{Kind: psp.Voids})
	if got, err := client.Void(t.Context(), "never"); err != nil || len(got) != 0 {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := client.Pay(t.Context(), pay("never", "r")); !errors.Is(err, psp.ErrVoided) {
		t.Errorf("a voided key: %v", err)
	}
	if _, err := client.Pay(t.Context(), pay("paid", "r")); err != nil {
		t.Fatal(err)
	}
	if got, err := client.Void(t.Context(), "paid"); err != nil || len(got) != 1 || got[0].Operation != "op" {
		t.Errorf("got %v, %v; want the payment", got, err)
	}
	if got := len(p.Ledger()); got != 1 {
		t.Errorf("%d charges, want 1", got)
	}
	_, plain := open(t, psp.Config{Kind: psp.Plain})
	if _, err := plain.Void(t.Context(), "k"); !errors.Is(err, psp.ErrNoVoid) {
		t.Errorf("a plain provider voids: %v", err)
	}
}

func TestNobodyThereMeansNothingHappened(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(nil)
	s.Close()
	if _, err := psp.NewClient(s.URL, time.Second, nil).Pay(t.Context(), pay("k", "r")); !errors.Is(err, psp.ErrDown) {
		t.Errorf("got %v, want %v", err, psp.ErrDown)
	}
}

// What it promised survives its death, a line that was cut off does no harm.
func TestJournal(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "journal")
	_, client := open(t, psp.Config{Kind: psp.Voids, Journal: file})
	for _, key := range []string{"a", "b"} {
		if _, err := client.Pay(t.Context(), pay(key, "r")); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := client.Void(t.Context(), "c"); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, append(text, `{"event":"paid","pay`...), 0o600); err != nil {
		t.Fatal(err)
	}
	p, client := open(t, psp.Config{Kind: psp.Voids, Journal: file})
	if _, err := client.Pay(t.Context(), pay("c", "r")); !errors.Is(err, psp.ErrVoided) {
		t.Errorf("a voided key after the restart: %v", err)
	}
	if _, err := client.Pay(t.Context(), pay("a", "r")); err != nil {
		t.Error(err)
	}
	if _, err := client.Pay(t.Context(), pay("d", "r")); err != nil {
		t.Error(err)
	}
	again, _ := open(t, psp.Config{Kind: psp.Voids, Journal: file})
	if p, again := len(p.Ledger()), len(again.Ledger()); p != 3 || again != 3 {
		t.Errorf("%d and %d payments, want 3", p, again)
	}
}
