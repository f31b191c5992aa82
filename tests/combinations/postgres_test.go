//go:build integration

// Package combinations_test runs every short handler through every entry point, and checks the promises of the guides.
//
// The model checker and the simulation vary the faults around a few well-behaved handlers. This test varies the handler
// instead, to find promises that break only where two features meet, such as a transaction and the outbox. It does not
// cover crashes, concurrent duplicates or lookups.
package combinations_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// maxActions is the length of the longest handler. One more action would multiply the number of trials by about 13.
const maxActions = 2

// An action is one call that a handler makes, and what the handler does if that call fails.
type action struct{ call, onError string }

const (
	pay       = "pay"       // a step that succeeds
	timeout   = "timeout"   // a step that pays, but whose first response is lost
	busy      = "busy"      // a step that returns NotCommitted the first time
	decline   = "decline"   // a step that is always declined
	send      = "send"      // outbox.Send
	book      = "book"      // a Tx that inserts a row and sends a message
	rollback  = "rollback"  // like book, but it then fails the first time
	ownCommit = "ownCommit" // a Tx that inserts a row and executes COMMIT

	returnIt = "return"
	ignoreIt = "ignore"
	unknown  = "Unknown"
)

// programs returns every handler of up to n actions that has no unreachable action, shortest first.
func programs(n int) (all [][]action) {
	actions := []action{{pay, returnIt}, {send, returnIt}, {book, returnIt}}
	for _, call := range []string{timeout, busy, decline, rollback, ownCommit} {
		for _, onError := range []string{returnIt, ignoreIt, unknown} {
			actions = append(actions, action{call, onError})
		}
	}
	for prefixes := [][]action{nil}; len(prefixes) > 0; prefixes = prefixes[1:] {
		for _, a := range actions {
			p := append(slices.Clone(prefixes[0]), a)
			all = append(all, p)
			final := a.onError == unknown || a == action{decline, returnIt} || a == action{ownCommit, returnIt}
			if len(p) < n && !final {
				prefixes = append(prefixes, p)
			}
		}
	}
	return all
}

func calls(program []action, names ...string) (n int) {
	for _, a := range program {
		if slices.Contains(names, a.call) {
			n++
		}
	}
	return n
}

// A trial is one operation, together with everything that its bank, its broker and its caller saw.
type trial struct {
	id, entry, recovery, fault string
	program                    []action

	runs         int
	tries        map[int]int      // how often each action has run
	payments     map[int][]string // the downstream keys that the bank paid, by action
	rows         []int            // the actions whose Tx succeeded in the latest run
	messages     []string         // what the latest run sent, except in a failed Tx
	delivered    []string
	senderFailed bool
	unknownRuns  []int // the runs that returned Unknown
	toldSuccess  bool
	toldFailure  bool
}

func (c *trial) handle(ctx context.Context, op *dedupe.Operation) (string, error) {
	c.runs++
	c.rows, c.messages = nil, nil
	for i, a := range c.program {
		switch err := c.perform(ctx, op, i, a.call); {
		case err == nil || a.onError == ignoreIt:
		case a.onError == unknown:
			c.unknownRuns = append(c.unknownRuns, c.runs)
			return "", dedupe.Unknown(err)
		default:
			return "", err
		}
	}
	return "done", nil
}

func (c *trial) perform(ctx context.Context, op *dedupe.Operation, i int, call string) (err error) {
	message := dedupe.OutboxMessage{To: "payouts", Body: fmt.Appendf(nil, "run %d action %d", c.runs, i)}
	switch call {
	case send:
		err = outbox.Send(ctx, op, message)
	case book, rollback, ownCommit:
		_, err = postgres.Tx(ctx, op, func(tx pgx.Tx) (any, error) {
			must(tx.Exec(ctx, `INSERT INTO entries VALUES ($1, $2)`, c.id, i))
			if call == ownCommit {
				return tx.Exec(ctx, `COMMIT`)
			}
			err := outbox.Send(ctx, op, message)
			if c.tries[i]++; call == rollback && c.tries[i] == 1 {
				err = errors.New("deadlock")
			}
			return nil, err
		})
		if err == nil {
			c.rows = append(c.rows, i)
		}
	default:
		_, err = dedupe.Step(ctx, op, call+strconv.Itoa(i), func(_ context.Context, key string) (string, error) {
			return "payment", c.callBank(i, call, key)
		})
		return err
	}
	if err == nil {
		c.messages = append(c.messages, string(message.Body))
	}
	return err
}

// callBank honors a key only where the library may rely on that: after a lost response, and not under AtMostOnce.
func (c *trial) callBank(i int, call, key string) error {
	c.tries[i]++
	switch {
	case call == decline:
		return dedupe.Permanent(errors.New("declined"))
	case call == busy && c.tries[i] == 1:
		return dedupe.NotCommitted(errors.New("busy"))
	case call == timeout && c.tries[i] == 2 && c.payments[i][0] == key && c.recovery != "AtMostOnce":
		return nil
	}
	c.payments[i] = append(c.payments[i], key)
	if call == timeout && c.tries[i] == 1 {
		return context.DeadlineExceeded
	}
	return nil
}

// brokenPromises compares the record's final state and the committed rows with what really happened.
func (c *trial) brokenPromises(state dedupe.State, rows []int) (broken []string) {
	promise := func(text string, kept bool) {
		if !kept {
			broken = append(broken, text)
		}
	}
	completed := state == dedupe.StateCompleted || state == dedupe.StateDeclined
	for _, keys := range c.payments {
		promise("nothing is paid twice", len(keys) == 1)
	}
	promise("nothing is booked twice", len(slices.Compact(slices.Clone(rows))) == len(rows))
	if state == dedupe.StateFailed || c.toldFailure {
		promise("failed means no effect", len(c.payments)+len(rows)+len(c.delivered) == 0)
	}
	promise("success means completed", completed || !c.toldSuccess)
	// Under Once, the error of a step that may have paid takes precedence over a missing response.
	if exempt := c.entry == "Once" && calls(c.program, timeout, busy, decline) > 0; !exempt {
		promise("Unknown is never rerun", len(c.unknownRuns) == 0 || c.unknownRuns[0] == c.runs)
	}
	switch {
	case slices.ContainsFunc(rows, func(i int) bool { return c.program[i].call == ownCommit }):
		promise("a handler's own commit leaves the outcome unknown", state == dedupe.StateUnknown)
	case completed:
		promise("a completed operation's rows are committed", slices.Equal(rows, c.rows))
	default:
		promise("only a completed operation commits rows", len(rows) == 0)
	}
	for _, m := range c.messages {
		promise("a completed operation's messages are sent", !completed || slices.Contains(c.delivered, m))
	}
	for _, m := range c.delivered {
		promise("a message from a failed run or Tx is never sent", completed && slices.Contains(c.messages, m))
	}
	// Without this promise, a library that did nothing would pass.
	if !slices.ContainsFunc(c.program, func(a action) bool { return a.onError != returnIt }) &&
		calls(c.program, decline, ownCommit) == 0 && calls(c.program, book, rollback) < 2 {
		promise("a handler that follows the guides completes", completed || c.recovery == "AtMostOnce")
	}
	return slices.Compact(broken)
}

// The faults of a trial.
const (
	noFault      = "the sender works"
	senderFails  = "the sender fails once"
	callerLeaves = "the sender fails once and the caller leaves"
)

// A system has one of each entry point, and runs one trial at a time.
type system struct {
	pool    *pgxpool.Pool
	client  *dedupe.Client
	relay   *outbox.Relay
	entries map[string]func() (succeeded, failed bool)
	current *trial

	sendMu sync.Mutex // A retry sends its messages in parallel.
}

var entries = []string{"worker", "Do", "JSON", "Once"}

func newSystem(t *testing.T, recovery dedupe.Recovery) *system {
	ctx, s := t.Context(), &system{pool: pgtest.OpenPool(t, pgxpool.New, pgtest.NewSchemaURL(t))}
	must(postgres.Migrate(ctx, s.pool))
	pgtest.MustExec(t, s.pool, `CREATE TABLE entries (id text, action int); CREATE INDEX ON entries (id)`)
	records := postgres.New(s.pool)
	cfg := dedupe.Config{Sender: outbox.SendFunc(s.deliver), Logger: slog.New(slog.DiscardHandler)}
	s.client = must(dedupe.NewClient(records, cfg))
	// A relay skips messages that are newer than its interval, so a negative interval makes all of them due at once.
	s.relay = must(outbox.NewRelay(dedupetest.WithRelayInterval(s.client, -time.Minute), "Do", "JSON", "Once"))
	handle := func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
		return s.current.handle(ctx, op)
	}
	idem := must(idemhttp.New(records, idemhttp.Config{SingleTenant: true, Dedupe: cfg}))
	worker := must(consumer.New(consumer.Config{
		Operation: "worker", Source: source{memqueue.New(memqueue.Config{}).Source()}, Store: records,
		Handler: consumer.JSON(handle), Recovery: recovery, Dedupe: cfg, Logger: cfg.Logger,
	}))
	s.entries = map[string]func() (bool, bool){
		"worker": func() (bool, bool) {
			m := consumertest.Message(s.current.id, "{}")
			m.ID, m.SentAt, m.ReceiveCount = s.current.id, time.Now(), 1
			return must(worker.HandleBatch(ctx, []*queue.Message{&m})).Events[0].Disposition == queue.Acked, false
		},
		"Do": func() (bool, bool) {
			key := dedupe.Key{Operation: "Do", ID: s.current.id}
			reply, err := dedupe.Do(ctx, s.client, key, []byte("{}"), recovery, s.current.handle)
			return reply.Action == dedupe.ActionAck, errors.Is(err, dedupe.ErrFailed)
		},
		"JSON": s.post(idemhttp.JSON(idem, "JSON", recovery, http.StatusCreated, handle)),
		"Once": s.post(idem.Once("Once", recovery, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch _, err := s.current.handle(r.Context(), idemhttp.Operation(r)); {
			case err == nil:
				w.WriteHeader(http.StatusCreated)
			case slices.Contains(s.current.unknownRuns, s.current.runs): // Report Unknown by writing nothing.
			case errors.Is(err, dedupe.ErrDeclined):
				w.WriteHeader(http.StatusUnprocessableEntity)
			default:
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))),
	}
	return s
}

func (s *system) post(h http.Handler) func() (succeeded, failed bool) {
	return func() (bool, bool) {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader("{}"))
		r.Header.Set("Idempotency-Key", s.current.id)
		h.ServeHTTP(w, r)
		return w.Code == http.StatusCreated, w.Code == http.StatusUnprocessableEntity
	}
}

// A source accepts every settlement, because the test redelivers messages itself.
type source struct{ queue.Source }

func (source) Settle(context.Context, *queue.Message, queue.Settlement) (bool, error) {
	return false, nil
}

func (s *system) deliver(_ context.Context, batch store.OutboxBatch) error {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	c := s.current
	if c.fault != noFault && !c.senderFailed {
		c.senderFailed = true
		return errors.New("the broker is down")
	}
	for _, m := range batch.Messages {
		c.delivered = append(c.delivered, string(m.Body))
	}
	return nil
}

// run repeats the request until the handler stops running, so the last request is a duplicate.
func (s *system) run(t *testing.T, c *trial) (broken []string) {
	s.current = c
	for request := 0; request == c.runs && request < len(c.program)+2; request++ {
		succeeded, failed := s.entries[c.entry]()
		c.toldSuccess, c.toldFailure = c.toldSuccess || succeeded, c.toldFailure || failed
		if c.senderFailed && succeeded {
			break // A duplicate would hide a success that was reported before the messages were sent.
		}
		if c.senderFailed && c.fault == callerLeaves {
			if err := s.relay.RunOnce(t.Context()); err != nil {
				t.Fatal(err)
			}
			break
		}
	}
	status := must(dedupe.StatusOf[any](t.Context(), s.client, dedupe.Key{Operation: c.entry, ID: c.id}))
	rows := pgtest.QueryValue[[]int](t, s.pool,
		`SELECT array(SELECT action FROM entries WHERE id = $1 ORDER BY 1)`, c.id)
	return c.brokenPromises(status.State, rows)
}

func trials(recovery string) (all []*trial) {
	for _, program := range programs(maxActions) {
		for _, entry := range entries {
			for _, fault := range []string{noFault, senderFails, callerLeaves} {
				if fault != noFault && calls(program, send, book, rollback) == 0 || // There is nothing to send.
					fault == callerLeaves && entry == "worker" { // A broker always redelivers.
					continue
				}
				all = append(all, &trial{
					id: strconv.Itoa(len(all)), entry: entry, recovery: recovery, fault: fault, program: program,
					tries: map[int]int{}, payments: map[int][]string{},
				})
			}
		}
	}
	return all
}

func TestEveryShortHandlerKeepsThePromises(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, recovery := range map[string]dedupe.Recovery{
		"AtMostOnce": dedupe.AtMostOnce(), "AtLeastOnce": dedupe.AtLeastOnce(),
		"SameKey": dedupe.SameKey(24 * time.Hour),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, all, failures := newSystem(t, recovery), trials(name), map[string][]*trial{}
			for _, c := range all {
				for _, promise := range s.run(t, c) {
					what := fmt.Sprintf("%q is broken through %s", promise, c.entry)
					failures[what] = append(failures[what], c)
				}
			}
			t.Logf("%d cases", len(all))
			for _, what := range slices.Sorted(maps.Keys(failures)) {
				shortest := failures[what][0]
				t.Errorf("%s in %d cases, such as %v when %s",
					what, len(failures[what]), shortest.program, shortest.fault)
			}
		})
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
