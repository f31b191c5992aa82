package demo

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
)

const signingKey = "demo"

// A fakeBank handles each payout according to its scenario and logs the events. It does not deduplicate requests, so
// repeating a reference creates another transfer.
type fakeBank struct {
	scenarios map[string]scenario
	webhook   http.HandlerFunc

	mu        sync.Mutex
	transfers []pay.AcceptedTransfer
	faultUsed map[string]bool
	events    map[string][]string
}

func newFakeBank(scenarios []scenario) *fakeBank {
	b := &fakeBank{scenarios: map[string]scenario{}, faultUsed: map[string]bool{}, events: map[string][]string{}}
	for _, s := range scenarios {
		b.scenarios[s.id] = s
	}
	return b
}

func (b *fakeBank) Transfer(_ context.Context, reference string, o pay.Order) (string, error) {
	s := b.scenarios[o.PayoutID]
	if s.outcome == declines && o.Try == 1 {
		b.logf(s.id, "bank: declines try 1")
		return "", dedupe.Permanent(errors.New("the account is closed"))
	}
	b.mu.Lock()
	id := fmt.Sprintf("tr_%d", len(b.transfers)+1)
	t := pay.AcceptedTransfer{Order: o, ID: id, Reference: reference, Status: pay.Pending}
	b.transfers = append(b.transfers, t)
	b.mu.Unlock()
	b.logf(s.id, "bank: accepts try %d", o.Try)
	if s.webhook == early {
		b.finish(context.Background(), t) //nolint:contextcheck // The webhook must not run in the step's context.
	}
	return t.ID, nil
}

func (b *fakeBank) Find(_ context.Context, reference string) (id string, found bool, err error) {
	matches := b.filter(func(t pay.AcceptedTransfer) bool { return t.Reference == reference })
	if len(matches) > 0 {
		return matches[0].ID, true, nil
	}
	return "", false, nil
}

func (b *fakeBank) List(_ context.Context, payoutID string) ([]pay.AcceptedTransfer, error) {
	return b.transfersOf(payoutID), nil
}

func (b *fakeBank) Get(_ context.Context, id string) (pay.AcceptedTransfer, error) {
	if matches := b.filter(func(t pay.AcceptedTransfer) bool { return t.ID == id }); len(matches) > 0 {
		return matches[0], nil
	}
	return pay.AcceptedTransfer{}, errors.New("no such transfer")
}

func (b *fakeBank) Statement(context.Context, time.Time, time.Time) ([]pay.AcceptedTransfer, error) {
	return b.filter(func(pay.AcceptedTransfer) bool { return true }), nil
}

func (b *fakeBank) transfersOf(payoutID string) []pay.AcceptedTransfer {
	return b.filter(func(t pay.AcceptedTransfer) bool { return t.PayoutID == payoutID })
}

func (b *fakeBank) filter(match func(pay.AcceptedTransfer) bool) (found []pay.AcceptedTransfer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range b.transfers {
		if match(t) {
			found = append(found, t)
		}
	}
	return found
}

func (b *fakeBank) setStatus(id string, status pay.Status) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.IndexFunc(b.transfers, func(t pay.AcceptedTransfer) bool { return t.ID == id })
	b.transfers[i].Status = status
}

// finish marks a transfer as paid or failed and sends its webhooks. A failed webhook delivery is never retried.
func (b *fakeBank) finish(ctx context.Context, t pay.AcceptedTransfer) {
	s := b.scenarios[t.PayoutID]
	status := pay.Paid
	if s.outcome == failsLater && t.Try == 1 {
		status = pay.Failed
	}
	b.logf(s.id, "bank: marks try %d as %s", t.Try, status)
	b.setStatus(t.ID, status)
	var webhooks sync.WaitGroup
	for range map[webhookTiming]int{once: 1, early: 1, twice: 2, never: 0}[s.webhook] {
		b.logf(s.id, "bank: sends a webhook")
		webhooks.Go(func() { b.postWebhook(ctx, signingKey, webhookBody(t.Order, status)) })
	}
	webhooks.Wait()
}

func webhookBody(o pay.Order, status pay.Status) string {
	return fmt.Sprintf(`{"payout_id":%q,"try":%d,"status":%q}`, o.PayoutID, o.Try, status)
}

func (b *fakeBank) postWebhook(ctx context.Context, secret, body string) (statusCode int) {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(body))
	request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/webhooks/bank", strings.NewReader(body))
	request.Header.Set("Bank-Signature", hex.EncodeToString(mac.Sum(nil)))
	response := httptest.NewRecorder()
	b.webhook(response, request)
	return response.Code
}

// takeFault reports whether to inject f now. It returns true at most once per payout, and only if the payout's scenario
// specifies f.
func (b *fakeBank) takeFault(payoutID string, f fault) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.scenarios[payoutID].fault != f || b.faultUsed[payoutID] {
		return false
	}
	b.faultUsed[payoutID] = true
	b.events[payoutID] = append(b.events[payoutID], "fault: "+string(f))
	return true
}

func (b *fakeBank) logf(payoutID, format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.events[payoutID] = append(b.events[payoutID], fmt.Sprintf(format, args...))
}

func (b *fakeBank) eventsOf(payoutID string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.events[payoutID])
}
