package compare_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

var errLost = errors.New("the response is lost")

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// fixture simulates a day of refunds in fake time. Its bank ignores idempotency keys and adds a statement line for
// every payment. The statement's period ends at the next midnight.
type fixture struct {
	compare.Statement

	t        *testing.T
	client   *admin.Client
	scope    compare.Scope // tenant and operation used for subsequent deliveries
	recovery dedupe.Recovery
	blind    bool // if true, the lookup function always reports "not found"
	serial   int
	gap      string // text expected in the ErrInconclusive error, or empty if no error is expected
}

type stepEffect = func(ctx context.Context, key string) (string, error)

type step struct {
	name string
	do   stepEffect
}

func withFixture(t *testing.T, scenario func(d *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		d := &fixture{t: t, scope: compare.Scope{Operation: "refund"}}
		now := time.Now()
		d.Statement = compare.Statement{Scope: d.scope, From: now.AddDate(0, 0, -1), To: now.AddDate(0, 0, 1)}
		pay, hold := reconcile.Step("pay", d.find), reconcile.Step("hold", d.find)
		d.recovery = reconcile.Lookup(time.Minute, pay, hold).WithMaxSearchLag(0)
		d.use(memstore.New())
		time.Sleep(time.Hour)
		scenario(d)
	})
}

func (d *fixture) use(records store.Store) {
	client := must(dedupe.NewClient(records, dedupe.Config{MaxAttempts: 20, Logger: slog.New(slog.DiscardHandler)}))
	d.client = &admin.Client{Dedupe: client, AuditSink: &audit.Memory{}}
}

func (d *fixture) key(id string) dedupe.Key {
	return dedupe.Key{Tenant: d.scope.Tenant, Operation: d.scope.Operation, ID: id}
}

func (d *fixture) book(_ context.Context, key string) (string, error) {
	d.serial++
	id := fmt.Sprint("re_", d.serial)
	d.Lines = append(d.Lines, compare.StatementLine{Number: d.serial, Reference: key, ID: id})
	return id, nil
}

// booksAnd returns a step function that books the refund but still returns err.
func (d *fixture) booksAnd(err error) stepEffect {
	return func(ctx context.Context, key string) (string, error) {
		_, _ = d.book(ctx, key)
		return "", err
	}
}

// bookTwice books the refund twice, simulating an SDK that resends its request.
func (d *fixture) bookTwice(ctx context.Context, key string) (string, error) {
	_, _ = d.book(ctx, key)
	return d.book(ctx, key)
}

func returns(id string, err error) stepEffect {
	return func(context.Context, string) (string, error) { return id, err }
}

func (d *fixture) find(_ context.Context, q reconcile.Query) (string, bool, error) {
	i := slices.IndexFunc(d.Lines, func(l compare.StatementLine) bool { return l.Reference == q.DownstreamKey })
	if i < 0 || d.blind {
		return "", false, nil
	}
	return d.Lines[i].ID, true, nil
}

// deliver runs a handler with the given steps and then advances the clock by ten minutes.
func (d *fixture) deliver(id string, steps ...step) {
	_, _ = dedupe.Do(d.t.Context(), d.client.Dedupe, d.key(id), []byte(`{}`), d.recovery,
		func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
			for _, s := range steps {
				if id, err = dedupe.Step(ctx, op, s.name, s.do); err != nil {
					return "", err
				}
			}
			return id, nil
		})
	time.Sleep(10 * time.Minute)
}

// refund delivers the same message once per effect, using that effect as the "pay" step.
func (d *fixture) refund(id string, effects ...stepEffect) {
	for _, pay := range effects {
		d.deliver(id, step{"pay", pay})
	}
}

func (d *fixture) decide(id string, action admin.Action) {
	rec := must(engine.FromClient(d.client.Dedupe).Load(d.t.Context(), d.key(id)))
	must(d.client.Decide(d.t.Context(), rec, admin.Decision{
		Action: action, By: admin.Actor{Name: "ann", Reason: "ticket 4711"},
		Revision: rec.Revision, Verified: true, SkipSteps: true,
	}))
}

// compare advances the clock by a day, runs the comparison, and checks its error against d.gap.
func (d *fixture) compare() compare.Comparison {
	time.Sleep(24 * time.Hour)
	found, err := compare.Run(d.t.Context(), d.client.Dedupe, d.Statement)
	hasGap := errors.Is(err, compare.ErrInconclusive) && strings.Contains(err.Error(), d.gap)
	if d.gap == "" && err != nil || d.gap != "" && !hasGap {
		d.t.Errorf("got error %v, want %q", err, d.gap)
	}
	d.checkOtherOrders(found, err)
	return found
}

// shuffledStore is a store that returns each page's records in a random order determined by seed.
type shuffledStore struct {
	store.Store

	seed uint64
}

func (s shuffledStore) Describe() store.Capabilities {
	return store.Capabilities{List: func(ctx context.Context, q store.Query) (store.Page, error) {
		page, err := s.Store.Describe().List(ctx, q)
		rand.New(rand.NewPCG(s.seed, 0)).Shuffle(len(page.Records), reflect.Swapper(page.Records))
		return page, err
	}}
}

// checkOtherOrders checks that the comparison gives the same result when the records are shuffled, because a parallel
// scan can return them in any order.
func (d *fixture) checkOtherOrders(want compare.Comparison, wantErr error) {
	records := engine.FromClient(d.client.Dedupe).Store()
	for seed := range uint64(8) {
		client := must(dedupe.NewClient(shuffledStore{records, seed}, dedupe.Config{}))
		got, err := compare.Run(d.t.Context(), client, d.Statement)
		if !reflect.DeepEqual(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			d.t.Fatalf("with shuffled records: got %+v, %v\nwant %+v, %v", got, err, want, wantErr)
		}
	}
}

// summarize formats each discrepancy as its kind, key, step and statement line IDs.
func summarize(all []compare.Discrepancy) string {
	var texts []string
	for _, d := range all {
		words := []string{string(d.Kind), d.Key.Tenant, d.Key.ID, d.Step}
		for _, line := range d.Lines {
			if line.ID != line.Reference {
				words = append(words, line.ID)
			}
		}
		texts = append(texts, strings.Join(strings.Fields(strings.Join(words, " ")), " "))
	}
	return strings.Join(texts, "; ")
}

// A scenario is a test case that consists of a day's events and the discrepancies they should produce.
type scenario struct {
	name, want string
	run        func(d *fixture)
}

func runScenarios(t *testing.T, scenarios []scenario) {
	t.Helper()
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			withFixture(t, func(d *fixture) {
				s.run(d)
				if got := summarize(d.compare().Discrepancies); got != s.want {
					d.t.Errorf("got %q, want %q", got, s.want)
				}
			})
		})
	}
}
