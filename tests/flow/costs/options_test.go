package costs_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store/dynamo"
)

// storagePaths returns the paths that use a transaction, a blob store or a table scan.
func storagePaths() []path {
	return []path{
		{
			"operation that commits two small application items in a transaction",
			transactional, runs(writesEntry),
			cost{requests: 2, write: 7},
		},
		{
			"the same if your condition fails: claim, rejection, read, failure",
			func(h *harness) { transactional(h); h.seedConflict() }, runs(writesEntry),
			cost{requests: 4, write: 8, read: 1},
		},
		{
			"operation with a result of 300 KiB, kept in a blob store", toBlobs, runs(huge),
			cost{requests: 2, write: 2},
		},
		{
			"duplicate of that operation, reading its result", func(h *harness) { toBlobs(h); _ = h.do(1, huge) },
			runs(huge),
			cost{requests: 1, write: 1},
		},
		{
			"reconciler: scan of 1,000 terminal records of 0.5 KiB, plus the lists and the checkpoint",
			thousandTerminal, scans,
			cost{requests: 291, write: 2, read: 146.5},
		},
	}
}

func (h *harness) withClient(cfg dedupe.Config) {
	cfg.ReconcileGroup = sourceName
	client, err := dedupe.NewClient(h.store, cfg)
	if err != nil {
		h.t.Fatal(err)
	}
	h.client = client
}

func transactional(h *harness) {
	h.recovery = dedupe.AtLeastOnce()
	h.withClient(dedupe.Config{Transactional: true})
}

func text(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }

func entry(id string) types.TransactWriteItem {
	return types.TransactWriteItem{Put: &types.Put{
		TableName: aws.String(ownTable), Item: map[string]types.AttributeValue{"id": text(id)},
		ConditionExpression: aws.String("attribute_not_exists(id)"),
	}}
}

func writesEntry(_ context.Context, op *dedupe.Operation) (string, error) {
	op.OnRejected(dedupe.Permanent)
	return "booked", dynamo.Tx(op, entry("entry"), entry("balance"))
}

// seedConflict creates the application's items in advance, so that the next transaction fails its condition check.
func (h *harness) seedConflict() {
	key := dedupe.Key{Operation: "refund", ID: "another"}
	_, err := dedupe.Do(h.t.Context(), h.client, key, []byte("1"), h.recovery, writesEntry)
	if err != nil {
		h.t.Fatal(err)
	}
}

// memoryBlobs is an in-memory blob store. Blob storage is billed separately, so its cost is not counted.
type memoryBlobs struct {
	mu    sync.Mutex
	blobs map[string][]byte
}

func (*memoryBlobs) CheckAtStartup(context.Context) error { return nil }

func (s *memoryBlobs) Put(_ context.Context, id string, data []byte, _ time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blobs[id] = bytes.Clone(data)
	return nil
}

func (s *memoryBlobs) Get(_ context.Context, id string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.blobs[id]; ok {
		return b, nil
	}
	return nil, results.ErrNoBlob
}

func toBlobs(h *harness) {
	h.withClient(dedupe.Config{
		Results: dedupetest.NewResultStorage(h.t, results.Config{Blobs: &memoryBlobs{blobs: map[string][]byte{}}}),
	})
}

func huge(context.Context, *dedupe.Operation) (string, error) { return incompressible(300 << 10), nil }

func thousandTerminal(h *harness) {
	for i := range 1000 {
		key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprintf("01JH%022d", i)}
		if _, err := dedupe.Do(h.t.Context(), h.client, key, fmt.Append(nil, i), h.recovery, small); err != nil {
			h.t.Fatal(err)
		}
	}
}

func scans(h *harness) {
	reconciler, err := reconcile.New(h.client, "refund", h.recovery, reconcile.Config{})
	if err == nil {
		err = reconciler.RunOnce(h.t.Context())
	}
	if err != nil {
		h.t.Error(err)
	}
}

// readFirst returns the paths for a store with ReadFirst enabled.
func readFirst() []path {
	return []path{
		{
			"operation with a small result with `ReadFirst`: read, claim, completion",
			withReadFirst, runs(small),
			cost{requests: 3, write: 2, read: 1},
		},
		{
			"duplicate of that operation",
			func(h *harness) { withReadFirst(h); _ = h.do(1, small) }, runs(small),
			cost{requests: 1, read: 1},
		},
	}
}

func withReadFirst(h *harness) { h.withStore(dynamo.Config{ReadFirst: true}) }

func (h *harness) withStore(cfg dynamo.Config) {
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	var err error
	h.store, err = dynamo.New(client, table, cfg)
	if err != nil {
		h.t.Fatal(err)
	}
	h.withClient(dedupe.Config{})
}

const auditTable = "trail"

// audited returns the paths that write or read an audit trail.
func audited() []path {
	return []path{
		{
			"operation with an audit trail: two entries, and a copy of the outcome", withTrail,
			func(h *harness) { h.audit(small) },
			cost{requests: 3, write: 5},
		},
		{
			"the same with `IncludeDetails`, two steps and 256 bytes of labels", withTrail,
			func(h *harness) { labeled(h); h.audit(inSteps(2)) },
			cost{requests: 5, write: 7},
		},
		{"console: recent work on an idle day", withTrail, readsWork, cost{requests: 16, read: 16}},
		{"the same on a busy day, at its limit of 2,000 outcomes", busyDay, readsWork, cost{requests: 16, read: 224}},
	}
}

func withTrail(h *harness) {
	_, err := dynamoaudit.Setup(h.t.Context(), h.tables, auditTable)
	if err == nil {
		h.trail, err = dynamoaudit.New(h.tables, auditTable, dynamoaudit.Config{})
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// audit runs an operation with an audit trail. It sets IncludeDetails if the operation has labels.
func (h *harness) audit(fn handler) {
	trail, err := audit.New(h.trail, audit.Config{IncludeDetails: h.labels != nil})
	if err != nil {
		h.t.Fatal(err)
	}
	h.withClient(dedupe.Config{Observe: trail.Observe})
	if err := errors.Join(h.do(1, fn), trail.Close(h.t.Context())); err != nil {
		h.t.Fatal(err)
	}
}

// busyDay fills the audit trail with 2,500 copies of a real outcome.
func busyDay(h *harness) {
	withTrail(h)
	h.audit(inSteps(1))
	found, _, err := h.trail.Outcomes(h.t.Context(), time.Time{}, 1)
	if err != nil {
		h.t.Fatal(err)
	}
	day := slices.Repeat(found, 2500)
	for i := range day {
		day[i].ID = fmt.Sprintf("%0*d", len(day[i].ID), i)
	}
	if err := h.trail.Append(h.t.Context(), day); err != nil {
		h.t.Fatal(err)
	}
}

func readsWork(h *harness) {
	if _, _, err := h.trail.Outcomes(h.t.Context(), time.Now().Add(-24*time.Hour), 2000); err != nil {
		h.t.Error(err)
	}
}
