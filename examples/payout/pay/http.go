package pay

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
)

const maxWebhookBytes = 64 << 10

// ServeWebhook handles the bank's webhook. It takes only the payout's id from the event, and asks the bank for the
// status. So an event that is repeated, late or about an earlier try does no harm.
func (s *Service) ServeWebhook(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxWebhookBytes))
	if err != nil || !s.hasValidSignature(r, body) {
		http.Error(w, "invalid signature", http.StatusUnauthorized)
		return
	}
	var event struct {
		PayoutID string `json:"payout_id"`
	}
	if err := json.Unmarshal(body, &event); err != nil {
		http.Error(w, "invalid event", http.StatusBadRequest)
		return
	}
	// The bank also reports transfers that are not payouts. An error would make it resend those.
	if err := s.Refresh(r.Context(), event.PayoutID); err != nil && !errors.Is(err, ErrNotFound) {
		s.respondUnavailable(w, r, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// hasValidSignature checks an HMAC-SHA256 of the body. Replace it with your bank's scheme.
func (s *Service) hasValidSignature(r *http.Request, body []byte) bool {
	mac := hmac.New(sha256.New, s.WebhookSecret)
	mac.Write(body)
	signature, err := hex.DecodeString(r.Header.Get("Bank-Signature"))
	return err == nil && len(s.WebhookSecret) > 0 && hmac.Equal(signature, mac.Sum(nil))
}

// ServeStatus handles GET /payouts/{id}. Put it behind your check that the payout belongs to the caller.
func (s *Service) ServeStatus(w http.ResponseWriter, r *http.Request) {
	p, err := s.Table.Get(r.Context(), r.PathValue("id"))
	switch {
	case errors.Is(err, ErrNotFound):
		http.NotFound(w, r)
	case err != nil:
		s.respondUnavailable(w, r, err)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"status": p.Status, "try": p.Try, "cents": p.Cents})
	}
}

func (s *Service) respondUnavailable(w http.ResponseWriter, r *http.Request, err error) {
	s.Logger.WarnContext(r.Context(), "a request failed", "route", r.Pattern, "err", err)
	http.Error(w, "try again later", http.StatusServiceUnavailable)
}
