package console

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file builds the pages that list dead letters and show one of them. They use the messages that an operator has
// already received from the dead-letter queue. The console holds those for a limited time, and then releases them back
// to that queue: see dlqbatch.go.
//
// A body is untrusted and may hold personal data, so viewing it is audited, and its text is truncated and escaped.

type deadLetterListPage struct {
	At         time.Time
	EmptyQueue string // the queue that gave no dead letter at the last poll
	Queues     []dlqView
}

type dlqView struct {
	queueDepthResult
	ByReason     map[string][]deadLetter
	HeldBy       string
	HeldUntil    time.Time
	FIFO         bool
	UnreadNotice string
}

func (c *Console) showDeadLetters(ctx context.Context, req authorizedRequest) (pageResponse, error) {
	s := c.watcher.cachedOrFreshSnapshot(ctx)
	p := deadLetterListPage{At: s.polledAt, EmptyQueue: req.form.Get("none")}
	for _, state := range s.Queues {
		dlq := c.dlqBatches[state.Name]
		dlq.mu.Lock()
		q := dlqView{
			queueDepthResult: state, ByReason: map[string][]deadLetter{}, HeldBy: dlq.heldBy, HeldUntil: dlq.heldUntil,
			FIFO: dlq.batch != nil && dlq.batch.FIFO,
		}
		if dlq.batch != nil || state.Name == p.EmptyQueue { // Otherwise the last poll is out of date.
			q.UnreadNotice = dlq.unreadNotice
		}
		for _, l := range dlq.deadLetters {
			l.Proposal = c.pendingRedriveProposal(l) // a redrive that waits for a second operator's approval
			q.ByReason[l.DeadLetterReason()] = append(q.ByReason[l.DeadLetterReason()], l)
		}
		dlq.mu.Unlock()
		p.Queues = append(p.Queues, q)
	}
	return pageResponse{template: "deadletters", Title: "Dead letters", Data: p}, nil
}

type deadLetterDetailPage struct {
	deadLetter
	Queue         string
	Status        badge           // of its record, if it has one
	ContentHidden bool            // The dead letter may belong to a tenant or operation outside Config.Scope.
	Content       *messageContent // set only if the operator asked for it
}

// buildDeadLetterPage describes the dead letter that the form names. It makes no call.
func (c *Console) buildDeadLetterPage(req authorizedRequest, dlq *receivedDLQBatch) (deadLetterDetailPage, error) {
	i := slices.IndexFunc(dlq.deadLetters, func(l deadLetter) bool { return l.RowID == req.form.Get("item") })
	if i < 0 {
		return deadLetterDetailPage{}, httpStatusError{
			http.StatusNotFound, "This dead letter was redriven or released. Poll again.",
		}
	}
	l := dlq.deadLetters[i]
	p := deadLetterDetailPage{deadLetter: l, Queue: dlq.queue}
	if l.Record.State != store.StateAbsent {
		p.Status = c.statusBadge(l.Record)
	}
	// A console that is limited to one tenant or operation (its scope) must not show the bodies of others. A forged
	// attribute, or a key that two tenants both use, can make a stranger's dead letter seem to be in scope. So it needs
	// OwnerVerified: proof that the record's own worker wrote it. A console on localhost (no Hosts) that is limited
	// only by operation needs no proof, because its user has chosen the queue.
	scope := c.cfg.Scope
	p.ContentHidden = !l.OwnerVerified && (scope.Tenant != "" || scope.Operation != "" && len(c.cfg.Hosts) > 0)
	return p, nil
}

func (p deadLetterDetailPage) toPage() pageResponse {
	return pageResponse{template: "deadletter", Title: "Dead letter", Data: p}
}

func (c *Console) showDeadLetter(
	_ context.Context, req authorizedRequest, dlq *receivedDLQBatch,
) (pageResponse, error) {
	p, err := c.buildDeadLetterPage(req, dlq)
	return p.toPage(), err
}

func (c *Console) showMessageBody(
	ctx context.Context, req authorizedRequest, dlq *receivedDLQBatch,
) (pageResponse, error) {
	p, err := c.buildDeadLetterPage(req, dlq)
	if err != nil {
		return pageResponse{}, err
	}
	if p.ContentHidden {
		return pageResponse{}, httpStatusError{http.StatusForbidden, "This dead letter may belong to somebody else."}
	}
	by := triage.Actor{Name: req.Name, Reason: "message " + p.Message.ID} // Without a key, it has no other name.
	if err := c.client.WriteIntentAuditEntry(ctx, by, eventViewBody, p.Record); err != nil {
		return pageResponse{}, err
	}
	p.Content = messageContentOf(p.DeadLetter)
	return p.toPage(), nil
}

// A producer chooses a message's content, so a page shows only this much of it.
const (
	maxBodyBytes      = 64 << 10 // bytes
	maxAttributeBytes = 1 << 10  // bytes of a name or a value
	maxAttributes     = 50
)

// messageContent is the body and the attributes of a message, fit for a page.
type messageContent struct {
	Body              bytesPreview
	Attributes        [][2]bytesPreview // names and values
	OmittedAttributes int               // attributes that are not shown
}

// A bytesPreview is the beginning of some bytes, as text or as a hex dump.
type bytesPreview struct {
	Text         string
	Binary       bool
	OmittedBytes int // bytes that are not shown
}

// messageContentOf prepares a dead letter for display. It hides the owner hash, the secret that proves that a worker
// wrote the dead letter, because a viewer could forge one with it.
func messageContentOf(l triage.DeadLetter) *messageContent {
	m := l.Message
	c := &messageContent{OmittedAttributes: max(0, len(m.Attributes)-maxAttributes)}
	c.Body = bytesPreviewOf(indentJSON(l.RedactOwnerHash(m.Body)), maxBodyBytes)
	for _, a := range m.Attributes[:len(m.Attributes)-c.OmittedAttributes] {
		name, value := bytesPreviewOf([]byte(a.Name), maxAttributeBytes),
			bytesPreviewOf(l.RedactOwnerHash(a.Value), maxAttributeBytes)
		c.Attributes = append(c.Attributes, [2]bytesPreview{name, value})
	}
	return c
}

// indentJSON lays out small JSON. Deep nesting would multiply its size.
func indentJSON(body []byte) []byte {
	const maxBytes, maxBrackets = maxBodyBytes / 4, 200
	brackets := bytes.Count(body, []byte("[")) + bytes.Count(body, []byte("{"))
	if len(body) > maxBytes || brackets > maxBrackets || !utf8.Valid(body) {
		return body
	}
	var out bytes.Buffer
	if err := json.Indent(&out, body, "", "  "); err != nil || out.Len() > maxBodyBytes {
		return body
	}
	return out.Bytes()
}

// escapeBidi spells out the characters that reverse text. A key, an error or a result can bring them to any page.
func escapeBidi(page string) string {
	for _, r := range "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069" {
		page = strings.ReplaceAll(page, string(r), fmt.Sprintf(`\u%04x`, r))
	}
	return page
}

// escapeInvisible spells out the invisible characters and line breaks of a label,
// so that two different names never look alike.
func escapeInvisible(label string) string {
	var text strings.Builder
	for _, r := range label {
		if unicode.IsGraphic(r) {
			text.WriteRune(r)
		} else {
			fmt.Fprintf(&text, `\u%04x`, r)
		}
	}
	return text.String()
}

// bytesPreviewOf spells out invisible characters, which could reorder or hide the digits of an account.
func bytesPreviewOf(data []byte, limit int) bytesPreview {
	isSpace := func(r rune) bool { return r == '\n' || r == '\r' || r == '\t' }
	if !utf8.Valid(data) || bytes.ContainsFunc(data, func(r rune) bool { return r < ' ' && !isSpace(r) }) {
		n := min(len(data), limit/4) // A dump is about five times as long.
		return bytesPreview{hex.Dump(data[:n]), true, len(data) - n}
	}
	var text strings.Builder
	for len(data) > 0 && text.Len() < limit {
		r, size := utf8.DecodeRune(data)
		data = data[size:]
		if unicode.IsGraphic(r) || isSpace(r) {
			text.WriteRune(r)
		} else {
			fmt.Fprintf(&text, `\u%04x`, r)
		}
	}
	return bytesPreview{text.String(), false, len(data)}
}
