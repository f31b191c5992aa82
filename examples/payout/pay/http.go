package pay

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

const maxWebhookBytes = 64 << 10

type webhookEvent struct {
	PayoutID string `json:"payout_id"`
	Try      int    `json:"try"`
	Status   Status `json:"status"`
}

// ServeWebhook handles the bank's webhook. It fetches the status from the bank's API instead of trusting the event, so
// duplicate events, late events and events about an earlier try are harmless.
func (s *Service) ServeWebhook(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxWebhookBytes))
	if err != nil || !s.hasValidSignature(r, body) {
		http.Error(w, "invalid signature", http.StatusUnauthorized)
		return
	}
	var event webhookEvent
	if err := json.Unmarshal(body, &event); err != nil {
		http.Error(w, "invalid event", http.StatusBadRequest)
		return
	}
	// Ignore unknown IDs: the bank also reports transfers that are not payouts, and would resend them after an error.
	if err := s.handleEvent(r.Context(), event); err != nil && !isUnknownID(err) {
		s.respondUnavailable(w, r, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func (s *Service) handleEvent(ctx context.Context, event webhookEvent) error {
	if err := s.Refresh(ctx, event.PayoutID); err != nil || event.Status != Failed {
		return err
	}
	// If the bank's API does not show the failure yet, return an error so that the bank resends the event. Paid payouts
	// are not polled, so the failure could otherwise be missed.
	p, err := s.load(ctx, event.PayoutID)
	if err == nil && p.Try == event.Try && p.Status != Failed && p.Status != Closed {
		return fmt.Errorf("the webhook reports order %q as failed, but it is still %s", p.Key().ID, p.Status)
	}
	return err
}

func isUnknownID(err error) bool { return errors.Is(err, ErrNotFound) || errors.Is(err, ErrInvalid) }

// hasValidSignature checks an HMAC-SHA256 of the body. Replace it with your bank's scheme.
func (s *Service) hasValidSignature(r *http.Request, body []byte) bool {
	mac := hmac.New(sha256.New, s.WebhookSecret)
	mac.Write(body)
	signature, err := hex.DecodeString(r.Header.Get("Bank-Signature"))
	return err == nil && len(s.WebhookSecret) > 0 && hmac.Equal(signature, mac.Sum(nil))
}

// StatusHandler handles GET /payouts/{id} for the payout's owner. customerOf returns the authenticated caller, or "".
func (s *Service) StatusHandler(customerOf func(*http.Request) string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		p, err := s.load(r.Context(), r.PathValue("id"))
		switch {
		case isUnknownID(err), err == nil && p.Owner != customerOf(r):
			http.NotFound(w, r)
		case err != nil:
			s.respondUnavailable(w, r, err)
		default:
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(map[string]any{"status": p.Status, "try": p.Try, "cents": p.Cents})
		}
	}
}

func (s *Service) respondUnavailable(w http.ResponseWriter, r *http.Request, err error) {
	s.logger().WarnContext(r.Context(), "a request failed", "route", r.Pattern, "err", err)
	http.Error(w, "try again later", http.StatusServiceUnavailable)
}
