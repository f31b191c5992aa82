package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/provider"
)

// An orderTimeline collects the events that workers post about each order, for the demo's web page. It lives in the
// parent process, so it survives when a worker is killed.
type orderTimeline struct {
	mu     sync.Mutex
	events map[string][]timelineEvent // by idempotency key
}

type timelineEvent struct {
	At    time.Time `json:"at"`
	Tone  string    `json:"tone"`
	Title string    `json:"title"`
	Text  string    `json:"text"`
}

func (t *orderTimeline) handlePostEvent(w http.ResponseWriter, r *http.Request) {
	var event timelineEvent
	if err := json.NewDecoder(r.Body).Decode(&event); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events[r.PathValue("key")] = append(t.events[r.PathValue("key")], event)
}

func (t *orderTimeline) eventsFor(key string) []timelineEvent {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.events[key]
}

// A timelineClient is the URL to which a worker posts timeline events. If it is empty, no events are posted.
type timelineClient string

func (c timelineClient) postEvent(ctx context.Context, key, tone, title, text string) {
	if c == "" {
		return
	}
	// During a charge, claimonce blocks a second HTTP request, because it could pay twice, so ReadOnly must exempt
	// this one.
	ctx, cancel := context.WithTimeout(provider.ReadOnly(context.WithoutCancel(ctx)), time.Second)
	defer cancel()
	body, _ := json.Marshal(timelineEvent{time.Now(), tone, title, text})
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, string(c)+url.PathEscape(key), bytes.NewReader(body))
	if err != nil {
		return
	}
	if response, err := http.DefaultClient.Do(r); err == nil { // Losing an event doesn't affect the payment.
		_ = response.Body.Close()
	}
}

// postTransition posts a description of a record's state change to the timeline.
func (c timelineClient) postTransition(ctx context.Context, t dedupe.Transition) {
	post := func(tone, title, text string) { c.postEvent(ctx, t.Key.ID, tone, title, text) }
	switch resolved := t.Event == "resolve"; {
	case t.Outcome == outcome.Claimed && t.To == dedupe.StateUnknown:
		post("warn", "Unknown", "A worker is retrying. An earlier request may still reach the bank.")
	case t.From == t.To:
	case t.To == dedupe.StateInProgress:
		post("info", "In progress", "A worker claimed the key and is calling the bank.")
	case t.To == dedupe.StateExhausted:
		post("warn", "Exhausted", "No attempts remain. The payment is waiting for a redrive.")
	case t.To == dedupe.StateUnknown:
		post("warn", "Unknown", "The card may have been charged. claimonce waits in case the request arrives late.")
	case t.To == dedupe.StateCompleted && resolved:
		post("good", "Completed", "The reconciler found the charge at the bank, so the card isn't charged again.")
	case t.To == dedupe.StateCompleted:
		post("good", "Completed", "The bank charged the card. Every retry gets this receipt.")
	case t.To == dedupe.StateFailed:
		post("bad", "Failed", "The bank declined the charge. Every retry gets this result.")
	case t.To == dedupe.StateTerminated:
		post("bad", "Terminated", "An operator terminated the payment. The customer should contact support.")
	case resolved:
		post("info", "Retryable", "The reconciler found no charge at the bank, so a new attempt is safe.")
	default:
		post("info", "Retryable", "Nothing was charged, so a new attempt is safe.")
	}
	if t.Event == "begin_reconcile" && t.To == dedupe.StateUnknown && t.Outcome == outcome.Applied {
		post("warn", "Unknown, reconciling", "The reconciler is looking up the key at the bank.")
	}
}
