package simulation_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store/dynamo"
)

const step = "pay"

var errPlain = errors.New("something failed")

// receipt is an operation's result.
type receipt struct {
	ID string `json:"id"`
}

// payments is what really happened, by the provider's own books, or by the table that transactions write to.
func (s *simulation) payments(key string) (all []payment) {
	if s.row.kind == "" {
		for _, it := range s.server.Table(paymentTable).Items {
			if it["operation"] == key {
				amount, _ := it["amount"].(json.Number)
				n, _ := strconv.Atoi(amount.String())
				all = append(all, payment{fmt.Sprint(it["id"]), n, time.Time{}})
			}
		}
		return all
	}
	for _, r := range s.provider.Ledger() {
		if r.Operation == key {
			n, _ := strconv.Atoi(r.Amount.String())
			all = append(all, payment{r.ID, n, r.PaidAt})
		}
	}
	return all
}

type payment struct {
	id     string
	amount int
	at     time.Time // as far as the books say
}

func (p payment) String() string { return fmt.Sprintf("%s of %d", p.id, p.amount) }

// handle is the application: it pays, if it gets that far.
func (s *simulation) handle(p *process) func(context.Context, *dedupe.Operation, content) (receipt, error) {
	client := psp.NewClient("http://provider.invalid", clientTimeout, link{p, psp.Wire(s.provider)})
	return func(ctx context.Context, op *dedupe.Operation, req content) (receipt, error) {
		key := op.Key().ID
		h := &run{p, key, s.dice.about("run " + key)}
		defer s.runs(key)()
		s.note(p.name, key, "runs, attempt %d", op.Attempt())
		if err := outbox.Send(ctx, op, dedupe.Outgoing{To: "replies", Body: []byte(key)}); err != nil {
			return receipt{}, err
		}
		if err := h.meets("before it begins"); err != nil {
			return receipt{}, err
		}
		if s.row.kind == "" {
			return s.write(h, op, req)
		}
		mark, err := op.Begin(ctx, step)
		if err != nil {
			return receipt{}, err
		}
		if err := h.meets("between its check and its effect"); err != nil {
			return receipt{}, err
		}
		if s.providerIsOut() {
			s.note(p.name, key, "finds the provider unavailable")
			return receipt{}, dedupe.Unavailable(psp.ErrDown)
		}
		// A process that was stopped after its last check does not look again.
		got, err := client.Pay(context.WithoutCancel(ctx), psp.Payment{
			Key: mark.Key(), Operation: key, Reference: key + " " + req.Fate,
			Amount: json.Number(strconv.Itoa(req.Amount)),
		})
		s.note(p.name, key, "asked for a payment of %d: %q %v", req.Amount, got.ID, err)
		s.paid(key)
		switch {
		case errors.Is(err, psp.ErrDeclined):
			return receipt{}, dedupe.Permanent(err)
		case errors.Is(err, psp.ErrDown), errors.Is(err, psp.ErrVoided):
			return receipt{}, dedupe.NotCommitted(err)
		case err != nil:
			return receipt{}, err
		}
		return receipt{got.ID}, h.meets("after its effect")
	}
}

func (s *simulation) providerIsOut() bool {
	into := time.Since(s.began) - s.outageAt
	return s.stormy.Load() && into >= 0 && into < s.outageFor
}

// write is the handler whose only effect is in the completion's transaction.
func (s *simulation) write(h *run, op *dedupe.Operation, req content) (receipt, error) {
	// Another one each time, so that a second effect is seen.
	id := fmt.Sprintf("%s-%d-%d", h.key, op.Fence(), s.ran(h.key))
	err := dynamo.Together(op, types.TransactWriteItem{
		Put: &types.Put{TableName: aws.String(paymentTable), Item: map[string]types.AttributeValue{
			"id": &types.AttributeValueMemberS{Value: id}, "operation": &types.AttributeValueMemberS{Value: h.key},
			"amount": &types.AttributeValueMemberN{Value: strconv.Itoa(req.Amount)},
		}},
	})
	if err != nil {
		return receipt{}, err
	}
	return receipt{id}, h.meets("before its completion")
}

// A run is one of a handler's.
type run struct {
	p   *process
	key string
	chances
}

// meets is what can happen to a handler at a place, beside what happens to its calls.
func (r *run) meets(place string) error {
	if err := r.p.awake(); err != nil {
		return err
	}
	n, d := r.IntN(100), r.upTo(r.p.row.pause)
	if !r.p.stormy.Load() {
		return nil
	}
	switch {
	case n < 4:
		r.p.die("at " + r.key + " " + place)
		return errDead
	case n < 10:
		r.p.note(r.p.name, r.key, "stands still %s for %v", place, d)
		r.p.count(tally{pauses: 1})
		<-time.After(d) // and hears of no context
	case n < 14:
		r.p.note(r.p.name, r.key, "fails %s", place)
		return errPlain
	case n < 16:
		r.p.note(r.p.name, r.key, "panics %s", place)
		panic("at random")
	}
	return r.p.awake()
}

// reconciler asks the provider's books.
func (s *simulation) reconciler(p *process) reconcile.Reconciler {
	client := psp.NewClient("http://provider.invalid", clientTimeout, link{p, psp.Wire(s.provider)})
	ask := client.Find
	if s.row.kind == psp.Voids {
		ask = client.Void
	}
	answer := func(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
		if err := q.Send(ctx, dedupe.Outgoing{To: "replies", Body: []byte(q.Key().ID)}); err != nil {
			return reconcile.Answer{}, err
		}
		var paid []psp.Receipt
		for _, key := range q.DownstreamKeys(step) {
			found, err := ask(ctx, key)
			if err != nil {
				return reconcile.Answer{}, err
			}
			paid = append(paid, found...)
		}
		s.note(p.name, q.Key().ID, "asks what became of it: %d payments", len(paid))
		if len(paid) > 0 {
			return reconcile.CommittedJSON(receipt{paid[0].ID}), nil
		}
		return reconcile.NotCommitted("the provider has no payment"), nil
	}
	if s.row.kind == psp.Voids {
		return reconcile.Void(answer)
	}
	return reconcile.LookUp(answer)
}
