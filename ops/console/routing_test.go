package console_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
)

func withMails(c *console.Config) {
	c.Desk.Queues = map[string]operator.Queue{"jobs": c.Desk.Queues["refund"]}
	c.Desk.Routing = map[string]operator.Routing{"jobs": {Operations: []string{"refund", "mail"}}}
}

func addMoved(w *world, operation, id string) {
	w.Queue.AddMessage(memory.Message{
		Attributes: map[string]string{"Operation-Name": operation, "Idempotency-Key": id}, Body: []byte(id),
	})
}

// refuseInvoices makes an invoice the letter of a worker that has no route for it.
func refuseInvoices(m *queue.Message) {
	if name, _, _ := m.Attribute("Operation-Name"); name == "invoice" {
		m.DeadFor, m.Identity = deadletter.UnknownOperation, "{}"
	}
}

// The refund of order-17 is unknown, which must not keep the mail of that order among the dead letters.
func TestALetterMeetsOnlyItsOwnOperationsRecord(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		addMoved(w, "mail", "order-17")
		addMoved(w, "", "order-17")
		p := look(w).Has("Operation not known", "It can take effect twice").Lacks("It must stay")
		addMoved(w, "refund", "order-17")
		p.Press("Look again").Has("It must stay")
	}, withMails)
}

func TestAnOperationsConsoleShowsNothingElseOfASharedQueue(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("own-1")
		addMoved(w, "refund", "own-2")
		addMoved(w, "mail", "other-1")
		addMoved(w, "", "other-2")
		w.Queue.AddMessage(memory.Message{Identity: `{"operation":"mail","key":"other-3"}`})
		addMoved(w, "invoice", "other-4")
		w.Open("letters").Lacks(">6<").Has(">?<")
		look(w).Has("own-1", "own-2").Lacks("other-")
	}, onReceive(refuseInvoices), withMails,
		func(c *console.Config) { c.Scope.Operation, c.Hosts = "refund", []string{"localhost"} })
}

func TestAnOperationFindsItsLetterInASharedQueue(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		fail(w)
		addMoved(w, "mail", "order-17")
		w.Queue.Add("order-17")
		form := map[string][]string{"id": {consoletest.Key("order-17").StoreID()}}
		w.Open("").Send("POST", "find-letter", form).Press("Redrive", "reason=reopened").Has("Done")
		consoletest.Equal(t, "redriven", len(w.Queue.Sent), 1)
	}, withMails)
}

func TestAWrongRoutingIsRefused(t *testing.T) {
	t.Parallel()
	cfg := consoletest.New(t).Config
	desk := *cfg.Desk
	desk.Routing = map[string]operator.Routing{"jobs": {}, "refund": {Untyped: "mail"}}
	cfg.Desk = &desk
	_, err := console.New(cfg)
	if err == nil || !strings.Contains(err.Error(), `"jobs"`) || !strings.Contains(err.Error(), `"mail"`) {
		t.Errorf("got %v, want an error that names both mistakes", err)
	}
}
