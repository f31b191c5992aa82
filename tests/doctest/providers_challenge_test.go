package doctest_test

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// A signingClient is the handler from docs/providers.md that answers a provider's challenge.
type signingClient struct {
	client *http.Client
	tokens *tokenTable
}

func (b signingClient) refund(ctx context.Context, op *dedupe.Operation, r Refund) (string, error) {
	token, err := b.tokens.Take(ctx, op.Key().StoreID()) // Take deletes the token, and returns "" if there is none.
	if err != nil {
		return "", dedupe.NotCommitted(err)
	}
	var challenge string
	id, err := dedupe.Step(ctx, op, "refund", func(ctx context.Context, downstreamKey string) (string, error) {
		resp, err := b.post(ctx, downstreamKey, r, token) // This request is signed if token is not empty.
		if err != nil {
			return "", provider.Error(ctx, resp, err)
		}
		defer func() { _ = resp.Body.Close() }()
		if resp.StatusCode == http.StatusForbidden && resp.Header.Get("Challenge") != "" {
			challenge = resp.Header.Get("Challenge")
			return "", dedupe.NotCommitted(errors.New("the provider asked for a signature"))
		}
		return readID(ctx, resp)
	})
	if challenge != "" {
		if err := b.tokens.Put(ctx, op.Key().StoreID(), challenge); err != nil {
			return "", dedupe.NotCommitted(err)
		}
	}
	return id, err
}

func (b signingClient) post(ctx context.Context, downstreamKey string, _ Refund, token string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1/refunds", http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Reference", downstreamKey)
	if token != "" {
		req.Header.Set("Signature", "signed "+token)
	}
	return b.client.Do(req)
}

func readID(ctx context.Context, resp *http.Response) (string, error) {
	if err := provider.Error(ctx, resp, nil); err != nil {
		return "", err
	}
	return resp.Header.Get("Payment-Id"), nil
}

// A tokenTable stands for a table that all workers share.
type tokenTable struct {
	tokens      sync.Map
	failingPuts atomic.Int32
}

func (s *tokenTable) Take(ctx context.Context, key string) (string, error) {
	stored, _ := s.tokens.LoadAndDelete(key)
	token, _ := stored.(string)
	return token, ctx.Err()
}

func (s *tokenTable) Put(_ context.Context, key, token string) error {
	if s.failingPuts.Add(-1) >= 0 {
		return errors.New("the table is down")
	}
	s.tokens.Store(key, token)
	return nil
}

// A challengingBank accepts only a payment's latest token, once, and for five minutes.
type challengingBank struct {
	*lossyLedger

	challenges sync.Map     // an issuedChallenge for each downstream key
	issued     atomic.Int32 // how many challenges there have been
}

type issuedChallenge struct {
	token string
	at    time.Time
}

func (b *challengingBank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := r.Header.Get("Reference")
	stored, _ := b.challenges.LoadAndDelete(key)
	last, ok := stored.(issuedChallenge)
	if !ok || r.Header.Get("Signature") != "signed "+last.token || time.Since(last.at) > 5*time.Minute {
		next := issuedChallenge{token: rand.Text(), at: time.Now()}
		b.challenges.Store(key, next)
		b.issued.Add(1)
		w.Header().Set("Challenge", next.token)
		w.WriteHeader(http.StatusForbidden)
		return
	}
	b.pay(w, key)
}

func TestChallengedRefundIsPaidOnceBySeveralWorkers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		loses       loss
		failingPuts int32
		atMostOnce  bool
		challenges  int32 // A worker that missed another's token would cause more.
	}{
		"nothing fails":               {challenges: fleetPayments},
		"under AtMostOnce":            {atMostOnce: true, failingPuts: 2, challenges: fleetPayments + 2},
		"a token cannot be saved":     {failingPuts: 2, challenges: fleetPayments + 2},
		"the signed request is lost":  {loses: loseRequest, challenges: 2 * fleetPayments},
		"the signed response is lost": {loses: loseResponse, challenges: fleetPayments},
	} {
		synctest.Test(t, func(t *testing.T) {
			bank, tokens := &challengingBank{lossyLedger: newLossyLedger(c.loses)}, &tokenTable{}
			tokens.failingPuts.Store(c.failingPuts)
			recovery := reconcile.Lookup(2*time.Minute, reconcile.Step("refund", bank.find))
			if c.atMostOnce {
				recovery = dedupe.AtMostOnce()
			}
			unfinished := runFleet(t, recovery, func() consumer.Handler {
				return consumer.JSON(signingClient{pipeClient(t, bank), tokens}.refund)
			})
			if unfinished != 0 {
				t.Errorf("%s: got %d unfinished messages, want 0", name, unfinished)
			}
			bank.wantPaidOnce(t, fleetPayments)
			if got := bank.issued.Load(); got != c.challenges {
				t.Errorf("%s: got %d challenges, want %d", name, got, c.challenges)
			}
		})
	}
}
