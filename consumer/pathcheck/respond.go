package pathcheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A Responder is the worker's side of a check. Package consumer sets one up from its own settings.
type Responder struct {
	Operation      string
	Store          store.Store
	MessageIDAsKey bool

	KeyAttribute, OldKeyAttribute, TenantAttribute, CreatedAtAttribute string
}

// A Probe is a check that has reached a worker.
type Probe struct {
	r    *Responder
	sent body
}

// Match returns nil if m is an ordinary message.
func (r *Responder) Match(m *queue.Message) *Probe {
	if sent, ok := parseBody(m.Body); ok {
		return &Probe{r: r, sent: sent}
	}
	return nil
}

// Claim claims the record for the answer.
func (p *Probe) Claim(ctx context.Context) (engine.Answer, error) {
	l, err := newLedger(p.r.Store)
	if err != nil {
		return engine.Answer{}, err
	}
	req, err := l.Request(p.sent.recordKey(p.r.Operation), []byte("{}"))
	if err != nil {
		return engine.Answer{}, err
	}
	return l.Claim(ctx, req)
}

// Answer records what arrived, given the result of Claim.
// The disposal is always valid. The error explains one that is not an ack.
func (p *Probe) Answer(d *worker.Delivery, a engine.Answer) (queue.Disposal, error) {
	if a.Outcome == dedupe.OutcomeReplay {
		return queue.Disposal{Disposition: queue.Acked}, nil
	}
	if a.Operation == nil {
		wait := retry.Spread(max(a.RetryAfter, time.Second))
		return worker.Nack(wait), errors.New("a copy of the path check is being answered")
	}
	r := a.Operation.Run(d.Context(), func(context.Context, *engine.Operation) (dedupe.Result, error) {
		return engine.JSONResult(storedArrival{Version: 1, Arrival: p.arrival(d.Message)}), nil
	})
	switch {
	case r.Err != nil:
		return queue.Disposal{Disposition: queue.Abandoned}, r.Err
	case r.State != store.StateCompleted:
		return worker.Nack(time.Second), r.HandlerErr
	}
	return queue.Disposal{Disposition: queue.Acked}, nil
}

func (p *Probe) arrival(m *queue.Message) Arrival {
	a := Arrival{
		Operation: p.r.Operation, Group: m.Group != "", Receives: m.Receives,
		SentAt: m.SentAt.UTC(), ReceivedAt: time.Now().UTC(), Key: p.key(m), Tenant: p.tenant(m),
		CreatedAt: compare(m, p.r.CreatedAtAttribute, p.sent.CreatedAt,
			"the operation's age comes from the broker's time, which a redrive or a bridge resets"),
	}
	for _, attribute := range m.Attributes[:min(len(m.Attributes), 100)] {
		a.Attributes = append(a.Attributes, attribute.Name)
	}
	return a
}

func (p *Probe) key(m *queue.Message) Value {
	if p.r.MessageIDAsKey {
		return Value{State: Ignored, Detail: "the worker takes the message's id as the key"}
	}
	v := compare(m, p.r.KeyAttribute, p.sent.Key, "messages are refused as "+deadletter.MissingKey)
	if v.State == Missing && p.r.OldKeyAttribute != "" {
		if old := compare(m, p.r.OldKeyAttribute, p.sent.Key, ""); old.State != Missing {
			return old
		}
	}
	return v
}

func (p *Probe) tenant(m *queue.Message) Value {
	name := p.r.TenantAttribute
	switch {
	case name == "" && p.sent.Tenant == "":
		return Value{State: Unused}
	case name == "":
		return Value{State: Ignored, Detail: "the worker takes no tenant from messages"}
	case p.sent.Tenant == "":
		return Value{Missing, name, "the check sent none, but the worker asks for one: name TenantAttribute"}
	}
	return compare(m, name, p.sent.Tenant, "messages are refused as "+deadletter.MissingTenant)
}

func compare(m *queue.Message, name, sent, ifMissing string) Value {
	switch got, ok, err := m.Attribute(name); {
	case err != nil:
		return Value{Changed, name, err.Error()}
	case !ok:
		return Value{Missing, name, "stripped on the way, or sent under another name; " + ifMissing}
	case got != sent:
		return Value{Changed, name, fmt.Sprintf("%d bytes arrived, %d were sent", len(got), len(sent))}
	}
	return Value{State: Equal, Attribute: name}
}
