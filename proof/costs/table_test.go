package costs_test

import (
	"context"
	"encoding/base64"
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

// A path is one way through the module. before is not counted.
type path struct {
	name        string
	before, run func(r *rig)
	want        cost
}

var errDeclined = errors.New("declined")

func all() []path {
	return slices.Concat(paths(), calls(), steps(), apart(), recovery(), readFirst(), audited())
}

func paths() []path {
	return []path{
		{"operation with a small result: claim, completion", nil, runs(small), cost{requests: 2, write: 2}},
		{"the same with one step", nil, runs(inSteps(1)), cost{requests: 3, write: 3}},
		{"duplicate after completion", runs(small), runs(small), cost{requests: 1, write: 1}},
		{"operation, and one duplicate while it runs", nil, func(r *rig) { r.busy() }, cost{requests: 3, write: 3}},
		{"reused key", runs(small), func(r *rig) { _ = r.do(2, small) }, cost{requests: 1, write: 1}},
		{"permanent failure: claim, failure", nil, runs(declined), cost{requests: 2, write: 2}},
		{"duplicate after failure", runs(declined), runs(declined), cost{requests: 1, write: 1}},
		{"failed attempt: claim, release", nil, runs(unreached), cost{requests: 2, write: 2}},
		{
			"attempt after a release: claim in two requests, completion",
			runs(unreached), runs(small),
			cost{requests: 3, write: 3},
		},
		{
			"first refusal in an outage: claim, release, index entry",
			nil, runs(refused),
			cost{requests: 2, write: 3, index: 1},
		},
		{"each further refusal", runs(refused), runs(refused), cost{requests: 3, write: 3}},
		{
			"success after refusals: claim in two requests, completion, index entry removed",
			runs(refused), runs(small),
			cost{requests: 3, write: 4, index: 1},
		},
		{
			"outcome unknown: claim, step, outcome, index entry",
			nil, runs(lost),
			cost{requests: 3, write: 4, index: 1},
		},
		{
			"operation with three messages to a standard queue", nil,
			func(r *rig) { _ = r.do(1, sends(r.standard)) },
			cost{requests: 3, write: 3, sqs: 1},
		},
		{
			"operation with three messages to a group of a FIFO queue", nil,
			func(r *rig) { _ = r.do(1, sends(r.fifo)) },
			cost{requests: 3, write: 3, sqs: 3},
		},
		{"operation with a result of 10 KiB", nil, runs(large), cost{requests: 2, write: 12}},
		{"duplicate of that, result read", runs(large), runs(large), cost{requests: 1, write: 11}},
		{
			"operation with a result of 10 KiB that sends a message", nil,
			func(r *rig) { _ = r.do(1, largeAndSends(r.standard)) },
			cost{requests: 3, write: 23, sqs: 1},
		},
	}
}

func runs(fn handler) func(*rig) { return func(r *rig) { _ = r.do(1, fn) } }

func small(context.Context, *dedupe.Operation) (string, error) { return "re_1", nil }

func declined(context.Context, *dedupe.Operation) (string, error) {
	return "", dedupe.Permanent(errDeclined)
}

func unreached(context.Context, *dedupe.Operation) (string, error) {
	return "", dedupe.NotCommitted(errDeclined)
}

func refused(context.Context, *dedupe.Operation) (string, error) {
	return "", dedupe.Unavailable(errDeclined)
}

func lost(ctx context.Context, op *dedupe.Operation) (string, error) {
	return dedupe.Step(ctx, op, "charge", func(context.Context, string) (string, error) { return "", errDeclined })
}

// busy runs a duplicate inside the first run.
func (r *rig) busy() {
	_ = r.do(1, func(context.Context, *dedupe.Operation) (string, error) {
		_ = r.do(1, small)
		return "re_1", nil
	})
}

func sends(to string) handler {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		for range 3 {
			if err := outbox.Send(ctx, op, dedupe.Outgoing{To: to, Group: "g", Body: []byte(`"paid"`)}); err != nil {
				return "", err
			}
		}
		return "re_1", nil
	}
}

// large is a result that compression does not make much smaller.
func large(context.Context, *dedupe.Operation) (string, error) {
	return incompressible(10 << 10), nil
}

func largeAndSends(to string) handler {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return incompressible(10 << 10), outbox.Send(ctx, op, dedupe.Outgoing{To: to, Body: []byte(`"paid"`)})
	}
}

func incompressible(n int) string {
	g := rand.NewChaCha8([32]byte{1})
	b := make([]byte, n)
	_, _ = g.Read(b)
	return base64.StdEncoding.EncodeToString(b)
}
