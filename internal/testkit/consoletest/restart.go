package consoletest

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// RestartBody is the body of the message that [RunRestartTest] redrives.
const RestartBody = bodyPrefix + restartID

const restartID = "order-17"

// Servers holds the parts of a deployment that outlive a console. Set either pair of fields, or both. In-memory fakes
// replace the rest.
type Servers struct {
	Store store.Store
	Trail interface {
		audit.Sink
		audit.Reader
	}

	Queue  admin.Queue
	Source queue.Source // a worker's source for Queue, which must hold one message with the body RestartBody
}

// RunRestartTest allows a retry of a refund through one console, redrives its dead letter through a second, and checks
// the result through a third. It takes about five seconds, for which the poll waits for more dead letters.
func RunRestartTest(t *testing.T, s Servers) {
	if s.Store == nil {
		s.Store, s.Trail = memstore.New(), &audit.Memory{}
	}
	client, err := dedupe.NewClient(s.Store, dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	basetest.Must(t, err)
	h := &Harness{t: t, Config: console.Config{
		Client: &admin.Client{Dedupe: client, AuditSink: s.Trail, AuditReader: s.Trail},
	}}
	h.RunRefund(restartID, errors.New("no response"))
	redriven := s.deadLetterRefund(t)
	h.Config.Client.Queues = map[string]admin.Queue{"refund": s.Queue}
	h.Config.Authenticate = authenticate

	// One tab stays open across the restarts, as an operator's would.
	tab := h.NewTab("ann", AllPermissions)
	tab.site = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { h.Console.ServeHTTP(w, r) })
	h.Restart()
	preview := tab.Get("").WantHTML("1 operation needs you").Click(restartID).
		Click("The step “pay-back” had no effect and should run again")
	report := preview.Submit("Allow retry", "reason=not at the bank").WantHTML("Done")

	h.Restart()
	preview.Submit("Allow retry", "reason=twice").WantHTML("Skipped", "ann decided", "not at the bank")
	preview = report.Submit("Find its dead letter").WantHTML(restartID, "It runs again")
	preview.Submit("Redrive", "reason=still owed").WantHTML("<h1>Done")

	h.Restart()
	preview.Submit("Redrive", "reason=twice").WantHTML("were redriven or released")
	tab.Get("").WantText("Retryable, waiting for its message", restartID, " 0 dead letters")
	tab.Get("decisions").WantAbsent("twice").
		WantHTML("Redrove the message", "still owed", "Allowed a retry", "ann", "not at the bank")
	basetest.WantEqual(t, "redriven body", redriven(), RestartBody)
	h.RunRefund(restartID, nil)
	tab.Get("operation?id=" + url.QueryEscape(RefundKey(restartID).StoreID())).WantHTML(">Completed<")
}

// Restart closes the harness's console, if it has one, and replaces it with one that remembers nothing.
func (h *Harness) Restart() {
	ctx := context.WithoutCancel(h.t.Context())
	if h.Console != nil {
		basetest.Must(h.t, h.Console.Close(ctx))
	}
	c, err := console.New(h.Config)
	basetest.Must(h.t, err)
	h.t.Cleanup(func() { basetest.Must(h.t, c.Close(ctx)) })
	h.Console = c
}

// Replica returns a harness for a second console on the same store, queue and audit trail. The changes apply only to
// the new console.
func (h *Harness) Replica(changes ...func(*console.Config)) *Harness {
	replica := *h
	replica.Console, replica.Config.Client = nil, new(*h.Config.Client)
	for _, change := range changes {
		change(&replica.Config)
	}
	replica.Restart()
	return &replica
}

// deadLetterRefund dead-letters the refund's message as a worker would. The function that it returns waits for the
// redriven message and returns its body.
func (s *Servers) deadLetterRefund(t *testing.T) (redriven func() string) {
	if s.Queue == nil {
		fake := newQueue(s.Store)
		fake.AddDeadLetters(restartID)
		s.Queue = fake
		return func() string { return bodyPrefix + strings.Join(fake.Sent, " ") }
	}
	t.Cleanup(func() { basetest.Must(t, s.Source.Close(context.WithoutCancel(t.Context()))) })
	rec, err := s.Store.Load(t.Context(), RefundKey(restartID))
	basetest.Must(t, err)
	_, err = s.Source.Settle(t.Context(), receiveOne(t, s.Source), queue.Settlement{
		Disposition: queue.DeadLettered, Reason: deadletter.OutcomeUnknown,
		Identity: dlqmeta.IdentityOf(rec.Key, rec.Lease.Owner).String(),
	})
	basetest.Must(t, err)
	return func() string { return string(receiveOne(t, s.Source).Body) }
}

func receiveOne(t *testing.T, source queue.Source) *queue.Message {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // Only a failing test waits this long.
	defer cancel()
	for {
		messages, err := source.Receive(ctx, 1)
		basetest.Must(t, errors.Join(err, ctx.Err()))
		if len(messages) > 0 {
			return messages[0]
		}
	}
}
