// Package consoletest provides shared fixtures for tests that use the web console.
package consoletest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// AllPermissions grants every console permission.
const AllPermissions = console.View | console.ViewResults | console.ViewBodies | console.Decide | console.Redrive

// CompleteAllLabel is the label of the suggested action that marks an entire multi-step operation as completed.
const CompleteAllLabel = "The whole operation is done, so skip its remaining steps, database writes and messages"

// ErrDown is the error that a fake returns during a simulated outage.
var ErrDown = errors.New("the server is down")

// A Harness is a web console backed by an in-memory store, dead-letter queue and audit trail. These fakes count their
// calls and can be made to fail, so a test can check how many calls a page makes and how it handles an outage.
type Harness struct {
	Console *console.Console
	Config  console.Config
	Store   *CountingStore
	Queue   *FakeDeadLetterQueue
	Trail   *CountingAuditTrail
	t       testing.TB
}

// New returns a Harness with an empty store.
func New(t testing.TB, changes ...func(*console.Config)) *Harness {
	h := &Harness{t: t, Store: &CountingStore{Store: memstore.New()}, Trail: &CountingAuditTrail{}}
	client, err := dedupe.NewClient(h.Store, dedupe.Config{
		Logger: slog.New(slog.DiscardHandler),
		Observe: func(ctx context.Context, tr dedupe.Transition) {
			if tr.From != tr.To {
				e := audit.EntryOf(tr)
				if h.Trail.Details {
					e.Key = tr.Key.ID
					e.Labels = tr.Labels
					e.Failure = tr.Failure
				}
				basetest.Must(t, h.Trail.Memory.Append(ctx, []audit.Entry{e}))
			}
		},
	})
	basetest.Must(t, err)
	h.Queue = newQueue(h.Store)
	h.Config = console.Config{Authenticate: authenticate, Logger: slog.New(slog.DiscardHandler), Client: &admin.Client{
		Dedupe: client, AuditSink: h.Trail, AuditReader: h.Trail, Queues: map[string]admin.Queue{"refund": h.Queue},
	}}
	for _, change := range changes {
		change(&h.Config)
	}
	h.Console, err = console.New(h.Config)
	basetest.Must(t, err)
	t.Cleanup(func() { basetest.Must(t, h.Console.Close(context.WithoutCancel(t.Context()))) })
	return h
}

type userContextKey struct{}

func authenticate(r *http.Request) (console.User, error) {
	p, ok := r.Context().Value(userContextKey{}).(console.User)
	if !ok {
		return console.User{Name: "mallory", Permissions: AllPermissions}, errors.New("not signed in")
	}
	return p, nil
}

// RefundKey returns the key of the refund with the given ID.
func RefundKey(id string) dedupe.Key { return dedupe.Key{Operation: "refund", ID: id} }

// RunRefund runs a single-step refund. The step fails with failure if it is not nil, and otherwise returns "IBAN-DE89".
func (h *Harness) RunRefund(id string, failure error) {
	_, _ = dedupe.Do(h.t.Context(), h.Config.Client.Dedupe, RefundKey(id), []byte("{}"),
		dedupetest.RecoveryWithoutLookups(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay-back", func(context.Context, string) (string, error) {
				return "IBAN-DE89", failure
			})
		})
}

// AddUnknownRefunds stores refunds whose outcome is unknown.
func (h *Harness) AddUnknownRefunds(ids ...string) {
	for _, id := range ids {
		h.RunRefund(id, errors.New("no response"))
	}
}

// LoadRecord returns a refund's record, bypassing the store's call counters.
func (h *Harness) LoadRecord(id string) store.Record {
	rec, err := h.Store.Store.Load(h.t.Context(), RefundKey(id))
	basetest.Must(h.t, err)
	return rec
}

// EditRecord applies change to a refund's record and stores it with a new revision, bypassing the call counters. If
// change modifies the key, the result is stored as a copy.
func (h *Harness) EditRecord(id string, change func(*store.Record)) {
	rec := h.LoadRecord(id)
	rec.Revision += "2"
	change(&rec)
	h.Store.Delete(rec.Key)
	_, err := h.Store.Store.CompareAndSwap(h.t.Context(), rec.Key, store.AbsentAt(rec.CreatedAt), rec)
	basetest.Must(h.t, err)
}

// WantState checks that each of the given refunds is in the state want.
func (h *Harness) WantState(want store.State, ids ...string) {
	h.t.Helper()
	for _, id := range ids {
		basetest.WantEqual(h.t, "state of "+id, h.LoadRecord(id).State, want)
	}
}

// A CountingAuditTrail is an in-memory audit trail that counts the console's appends and reads.
type CountingAuditTrail struct {
	audit.Memory
	Appends atomic.Int64
	Reads   atomic.Int64            // number of calls to Outcomes
	Down    bool                    // makes Outcomes and HistoryByHash return ErrDown
	Details bool                    // like [audit.Config.IncludeDetails]
	Before  func(audit.Entry) error // if set, runs before each append and can fail or delay it
}

// Append implements [audit.Sink].
func (t *CountingAuditTrail) Append(ctx context.Context, entries []audit.Entry) error {
	if t.Before != nil {
		if err := t.Before(entries[0]); err != nil {
			return err
		}
	}
	t.Appends.Add(1)
	return t.Memory.Append(ctx, entries)
}

// Outcomes implements [audit.Reader].
func (t *CountingAuditTrail) Outcomes(ctx context.Context, since time.Time, limit int) ([]audit.Entry, bool, error) {
	t.Reads.Add(1)
	if t.Down {
		return nil, false, ErrDown
	}
	return t.Memory.Outcomes(ctx, since, limit)
}

// HistoryByHash implements [audit.Reader].
func (t *CountingAuditTrail) HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]audit.Entry, error) {
	if t.Down {
		return nil, ErrDown
	}
	return t.Memory.HistoryByHash(ctx, tenant, operation, hash)
}

// A CountingStore is an in-memory store that counts calls and can be made to fail them.
type CountingStore struct {
	*memstore.Store
	Loads, Writes, AttentionLists, Scans atomic.Int64
	RelayLists                           atomic.Int64
	LoadErr, WriteErr, ListErr, RelayErr error
	LoadTime                             time.Duration // how long each load takes
	ListTime                             time.Duration // how long each page of a list takes
	EmptyPages                           int           // how many pages a scan reads before it reaches the records
	Records                              int64         // record count that Size reports; default 100 million
}

// Describe implements [store.Store].
func (s *CountingStore) Describe() store.Capabilities {
	caps := s.Store.Describe()
	caps.List = s.List
	caps.Size = s.Size
	return caps
}

// Load implements [store.Store].
func (s *CountingStore) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	s.Loads.Add(1)
	if s.LoadTime > 0 && !backoff.Sleep(ctx, s.LoadTime) {
		return store.Record{}, ctx.Err()
	}
	if s.LoadErr != nil {
		return store.Record{}, s.LoadErr
	}
	return s.Store.Load(ctx, key)
}

// CompareAndSwap implements [store.Store]. Only successful writes are counted.
func (s *CountingStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if s.WriteErr != nil {
		return store.Record{}, s.WriteErr
	}
	rec, err := s.Store.CompareAndSwap(ctx, key, expect, next)
	if err == nil {
		s.Writes.Add(1)
	}
	return rec, err
}

// List implements the List function of [store.Capabilities].
func (s *CountingStore) List(ctx context.Context, q store.Query) (store.Page, error) {
	switch {
	case q.Full:
		return s.listFullRecords(q), nil
	case !q.Attention && !q.AwaitingRelay:
		s.Scans.Add(1)
	case q.Cursor == "" && q.Attention && !q.Unknown:
		s.AttentionLists.Add(1)
	case q.Cursor == "" && q.AwaitingRelay:
		s.RelayLists.Add(1)
	}
	if s.ListTime > 0 && !backoff.Sleep(ctx, s.ListTime) {
		return store.Page{}, ctx.Err()
	}
	if s.ListErr != nil {
		return store.Page{}, s.ListErr
	}
	if q.AwaitingRelay && s.RelayErr != nil {
		return store.Page{}, s.RelayErr
	}
	return s.Store.List(ctx, q)
}

func (s *CountingStore) listFullRecords(q store.Query) store.Page {
	s.Scans.Add(1)
	if q.Segment > 0 {
		return store.Page{}
	}
	if page, _ := strconv.Atoi(q.Cursor); page < s.EmptyPages {
		return store.Page{NextCursor: strconv.Itoa(page + 1), Scanned: 1000}
	}
	return store.Page{Records: slices.Collect(s.All())}
}

// Size reports a fake table size, which is large unless Records is set.
func (s *CountingStore) Size(context.Context) (store.TableSize, error) {
	return store.TableSize{Records: cmp.Or(s.Records, 100_000_000)}, nil
}

// A ThreeStepPayout is an operation with the steps "reserve", "transfer" and "notify". If the transfer is declined, it
// runs "unreserve" instead of "notify".
type ThreeStepPayout struct {
	Dedupe   *dedupe.Client
	Key      dedupe.Key
	Recovery dedupe.Recovery
}

// RunOnce makes one attempt at the payout and returns the provider calls that it made. bank is the error for the
// transfer step to return. Each step's provider ID is its name followed by "_1". The operation has an "amount" label
// that needs HTML escaping.
func (p ThreeStepPayout) RunOnce(ctx context.Context, bank error) string {
	var calls []string
	handler := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		step := func(name, with string, err error) (string, error) {
			return dedupe.Step(ctx, op, name, func(context.Context, string) (string, error) {
				calls = append(calls, name+"("+with+")")
				return name + "_1", err
			})
		}
		hold, err := step("reserve", "", nil)
		if err != nil {
			return "", err
		}
		transfer, err := step("transfer", hold, bank)
		if errors.Is(err, dedupe.ErrDeclined) {
			return step("unreserve", hold, nil)
		} else if err != nil {
			return "", err
		}
		return step("notify", transfer, nil)
	}
	labels := dedupe.Labels(map[string]string{"amount": "12.50 <b>EUR"})
	_, _ = dedupe.Do(ctx, p.Dedupe, p.Key, []byte("{}"), p.Recovery, handler, labels) // Tests check the record.
	return strings.Join(calls, " ")
}

// LongestLoopStepName returns a step name of the maximum length for iteration n of a loop. The name contains characters
// that need escaping in a shell, in HTML and in JSON.
func LongestLoopStepName(n int) string {
	item := fmt.Sprintf(`%02d,"a"/'b'<i>&$x\`, n)
	return strings.Repeat("p", 64) + "/" + item + strings.Repeat("9", 128-len(item))
}
