package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/worker"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/broker/canarymsg"
	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/internal/idempotency/engine"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// A canary is a test message that shows whether attributes such as the idempotency key survive the way from a producer
// to a worker. Its body repeats the values that were sent as attributes. The worker calls no handler for it. It
// compares the two, and writes a report to the store, where the sender (package canary) polls for it.
//
// An attribute passes as Equal, or as Unused if the worker does not need it. Ignored does not pass: the producer sends
// the attribute, but the worker does not read it.

// A storedCanaryResult is the result of a canary. Package canary reads it from the store.
type storedCanaryResult struct {
	Version int `json:"version"`
	canarymsg.ArrivalReport
}

// A receivedCanary is a canary message that has reached a worker.
type receivedCanary struct {
	cfg    *Config // of the route that handles it
	body   canarymsg.Body
	router *router
}

// canaryRoute returns the route of the canary's operation. If this worker does not serve it, the first route writes the
// report, so that the sender can see which operations are served here.
func (c *Consumer) canaryRoute(sent canarymsg.Body) *route {
	i := slices.IndexFunc(c.routes, func(r *route) bool { return r.cfg.Operation == sent.Operation })
	return c.routes[max(i, 0)]
}

// Claim claims the record that will hold the report. A worker that does not serve the canary's operation uses a
// separate record. Otherwise, in a fan-out, its report could take the place of the right worker's.
func (c *receivedCanary) Claim(ctx context.Context) (engine.ClaimResult, error) {
	eng, err := canarymsg.NewEngine(c.cfg.Store) // Unlike the route's engine, it never alerts an operator.
	if err != nil {
		return engine.ClaimResult{}, err
	}
	key := c.body.RecordKey(c.body.Operation)
	if c.cfg.Operation != c.body.Operation {
		key = c.body.RecordKey("")
	}
	req, err := eng.NewClaimRequest(key, []byte("{}"))
	if err != nil {
		return engine.ClaimResult{}, err
	}
	return eng.Claim(ctx, req)
}

// RecordResult records what arrived, given the result of Claim.
// The settlement is always valid. The error explains one that is not an ack.
func (c *receivedCanary) RecordResult(d *worker.Delivery, claim engine.ClaimResult) (queue.Settlement, error) {
	if claim.Outcome == outcome.Replay { // An earlier delivery has already stored the report.
		return queue.Settlement{Disposition: queue.Acked}, nil
	}
	if claim.Operation == nil { // The claim was not granted.
		return worker.Nack(retrypolicy.JitteredAtLeast(claim.RetryAfter)),
			errors.New("a copy of the canary is being handled")
	}
	r := claim.Operation.Run(d.Context(), func(context.Context, *engine.Operation) (dedupe.Result, error) {
		return engine.JSONResult(storedCanaryResult{Version: 1, ArrivalReport: c.result(d.Message)}), nil
	})
	switch {
	case r.Err != nil: // The report could not be stored, so let the broker deliver the canary again.
		return queue.Settlement{Disposition: queue.Abandoned}, r.Err
	case r.State != store.StateCompleted:
		return worker.Nack(time.Second), r.HandlerErr
	}
	return queue.Settlement{Disposition: queue.Acked}, nil
}

func (c *receivedCanary) result(m *queue.Message) canarymsg.ArrivalReport {
	a := canarymsg.ArrivalReport{
		Operation: c.cfg.Operation, HasGroup: m.Group != "", ReceiveCount: m.ReceiveCount,
		SentAt: m.SentAt.UTC(), ReceivedAt: time.Now().UTC(), Key: c.checkKey(m), Tenant: c.checkTenant(m),
		CreatedAt: c.checkCreatedAt(m), Type: c.checkType(m), Routes: c.router.operations,
		Types: c.router.operationsByType(),
	}
	const maxNames = 100 // The result must fit into a record.
	for _, attribute := range m.Attributes[:min(len(m.Attributes), maxNames)] {
		a.Attributes = append(a.Attributes, attribute.Name)
	}
	return a
}

func (c *receivedCanary) checkType(m *queue.Message) canarymsg.FieldCheck {
	if !c.router.routesByOperationName() {
		return canarymsg.FieldCheck{
			State: canarymsg.Unused, Detail: "the worker has its own RoutingKey, which is not checked",
		}
	}
	ifMissing := "messages are rejected as " + deadletter.UnknownOperation
	untyped := c.router.byType[""] // the route for messages that name no operation, if there is one
	if untyped != nil {
		ifMissing = fmt.Sprintf("every message runs as %q", untyped.cfg.Operation)
	}
	v := compareCanaryAttribute(m, queue.DefaultOperationAttribute, c.body.Operation, ifMissing)
	if v.State == canarymsg.Missing && c.router.onlyRoute() != nil {
		v.State = canarymsg.Unused
		v.Detail = "it did not arrive; the worker needs it once it has a second operation"
	}
	return v
}

func (c *receivedCanary) checkKey(m *queue.Message) canarymsg.FieldCheck {
	switch {
	// In both cases the worker reads no key attribute, so there is nothing to compare. KeyField and KeyFunc set derive.
	case c.cfg.Key.useMessageID:
		return canarymsg.FieldCheck{State: canarymsg.Ignored, Detail: "the worker takes the message's id as the key"}
	case c.cfg.Key.derive != nil:
		return canarymsg.FieldCheck{State: canarymsg.Ignored, Detail: "the worker takes the key " + derivedValueText}
	}
	names := c.cfg.Key.attributes
	for _, name := range names {
		if v := compareCanaryAttribute(m, name, c.body.Key, ""); v.State != canarymsg.Missing {
			return v
		}
	}
	return compareCanaryAttribute(m, names[0], c.body.Key, "messages are rejected as "+deadletter.MissingKey)
}

const derivedValueText = "from the body or from a function"

func (c *receivedCanary) checkCreatedAt(m *queue.Message) canarymsg.FieldCheck {
	if c.cfg.CreatedAt.attribute == "" {
		return canarymsg.FieldCheck{State: canarymsg.Ignored, Detail: "the worker takes the time " + derivedValueText}
	}
	return compareCanaryAttribute(m, c.cfg.CreatedAt.attribute, c.body.CreatedAt,
		"the operation's age comes from the broker's time, which a redrive or a bridge resets")
}

func (c *receivedCanary) checkTenant(m *queue.Message) canarymsg.FieldCheck {
	name := c.cfg.Tenant.attribute
	switch {
	case c.cfg.Tenant.derive != nil:
		return canarymsg.FieldCheck{
			State: canarymsg.Ignored, Detail: "the worker takes the tenant " + derivedValueText,
		}
	case name == "" && c.body.Tenant == "":
		return canarymsg.FieldCheck{State: canarymsg.Unused}
	case name == "":
		return canarymsg.FieldCheck{State: canarymsg.Ignored, Detail: "the worker takes no tenant from messages"}
	case c.body.Tenant == "":
		return canarymsg.FieldCheck{
			State: canarymsg.Missing, Attribute: name,
			Detail: "the check sent none, but the worker asks for one: name TenantAttribute",
		}
	}
	return compareCanaryAttribute(m, name, c.body.Tenant, "messages are rejected as "+deadletter.MissingTenant)
}

func compareCanaryAttribute(m *queue.Message, name, sent, ifMissing string) canarymsg.FieldCheck {
	v := canarymsg.FieldCheck{State: canarymsg.Equal, Attribute: name}
	switch got, ok, err := m.Attribute(name); {
	case err != nil:
		v.State = canarymsg.Changed
		v.Detail = err.Error()
	case !ok:
		v.State = canarymsg.Missing
		v.Detail = "stripped on the way, or sent under another name; " + ifMissing
	case got != sent:
		v.State = canarymsg.Changed
		v.Detail = fmt.Sprintf("%d bytes arrived, %d were sent", len(got), len(sent))
	}
	return v
}
