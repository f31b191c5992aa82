package costs_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// apart are the paths that write beside a record, or read beside the list.
func apart() []path {
	return []path{
		{
			"operation that commits two small items of yours",
			transactional, runs(books),
			cost{requests: 2, write: 7},
		},
		{
			"the same if your condition fails: claim, refusal, read, failure",
			func(r *rig) { transactional(r); r.taken() }, runs(books),
			cost{requests: 4, write: 8, read: 1},
		},
		{"operation with a result of 300 KiB, kept by a blob store", toBlobs, runs(huge), cost{requests: 2, write: 2}},
		{
			"duplicate of that, result read", func(r *rig) { toBlobs(r); _ = r.do(1, huge) },
			runs(huge),
			cost{requests: 1, write: 1},
		},
		{
			"reconciler: scan of 1,000 finished records of 0.5 KiB, plus the two lists",
			settled, scans,
			cost{requests: 288, read: 144},
		},
	}
}

func (r *rig) withLedger(cfg dedupe.Config) {
	cfg.Source = sourceName
	l, err := dedupe.NewLedger(r.store, cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	r.ledger = l
}

func transactional(r *rig) {
	r.recovery = dedupe.AtLeastOnce()
	r.withLedger(dedupe.Config{Transactional: true})
}

func text(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }

func entry(id string) types.TransactWriteItem {
	return types.TransactWriteItem{Put: &types.Put{
		TableName: aws.String(ownTable), Item: map[string]types.AttributeValue{"id": text(id)},
		ConditionExpression: aws.String("attribute_not_exists(id)"),
	}}
}

func books(_ context.Context, op *dedupe.Operation) (string, error) {
	op.OnRejected(dedupe.Permanent)
	return "booked", dynamo.Together(op, entry("entry"), entry("balance"))
}

// taken makes an entry that refuses the next.
func (r *rig) taken() {
	key := dedupe.Key{Operation: "refund", ID: "another"}
	_, err := dedupe.Do(r.t.Context(), r.ledger, key, []byte("1"), r.recovery, books)
	if err != nil {
		r.t.Fatal(err)
	}
}

// shelf is a blob store in memory: what it costs is its own server's matter.
type shelf struct {
	mu    sync.Mutex
	blobs map[string][]byte
}

func (s *shelf) Put(_ context.Context, id string, data []byte, _ time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blobs[id] = bytes.Clone(data)
	return nil
}

func (s *shelf) Get(_ context.Context, id string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.blobs[id]; ok {
		return b, nil
	}
	return nil, results.ErrNoBlob
}

func toBlobs(r *rig) {
	r.withLedger(dedupe.Config{
		Results: ledgertest.Keeper(r.t, results.Config{Blobs: &shelf{blobs: map[string][]byte{}}}),
	})
}

func huge(context.Context, *dedupe.Operation) (string, error) { return incompressible(300 << 10), nil }

func settled(r *rig) {
	for i := range 1000 {
		key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprintf("01JH%022d", i)}
		if _, err := dedupe.Do(r.t.Context(), r.ledger, key, fmt.Append(nil, i), r.recovery, small); err != nil {
			r.t.Fatal(err)
		}
	}
}

func scans(r *rig) {
	runner, err := reconcile.New(r.ledger, "refund", r.recovery, reconcile.Config{})
	if err == nil {
		err = runner.RunOnce(r.t.Context())
	}
	if err != nil {
		r.t.Error(err)
	}
}
