package console_test

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// Rules 2 and 7.
func TestABodyNeedsAClickARightAndAnAuditEntry(t *testing.T) {
	var log bytes.Buffer
	scene(t, func(t *testing.T, w *world) {
		w.Queue.AddMessage(memory.Message{Body: []byte(`{"to":"IBAN"}`), Attributes: map[string]string{"To": "IBAN-2"}})
		p := look(w).Lacks("IBAN").Click("No key").Lacks("IBAN")
		w.Tab("bob", consoletest.All&^console.SeeBodies).Get(p.URL.String()).Has("You lack the right")
		p.Get("body?" + p.URL.RawQuery).Lacks("IBAN")
		consoletest.Equal(t, "audit entries", w.Trail.Appends.Load(), 0)

		shown := p.Press("Show the body").Has(`"to": "IBAN"`, "To", "IBAN-2")
		consoletest.Equal(t, "cache", shown.Header.Get("Cache-Control"), "no-store")
		shown.Click("Decisions").Has("No key", "Viewed a dead letter's body", "ann", "message ").Lacks("IBAN")
		shown.Get(p.URL.String()).Lacks("IBAN")
		consoletest.Equal(t, "looks", w.Queue.Opens.Load(), 1)

		w.Trail.Before = func(audit.Entry) error { return consoletest.ErrDown }
		p.Press("Show the body").Has("the server is down").Lacks("IBAN")
		w.Open("letters").Press("Stop looking")
		p.Press("Show the body").Has("handed back").Lacks("IBAN")
		consoletest.Equal(t, "the log has the body", strings.Contains(log.String(), "IBAN"), false)
	}, func(c *console.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
}

func TestAnyBodyIsEscapedAndBounded(t *testing.T) {
	t.Parallel()
	many := map[string]string{}
	for i := range 60 {
		many[strconv.Itoa(i)] = strings.Repeat("x", 10_000)
	}
	for want, m := range map[string]memory.Message{
		"<img src=x>":            {Body: []byte("<img src=x>"), Attributes: map[string]string{"<img src=x>": "1"}},
		`DE89\u202e0073`:         {Body: []byte("DE89\u202e0073")},
		"1f 8b ff":               {Body: bytes.Repeat([]byte{0x1f, 0x8b, 0xff}, 100_000)},
		"00 01":                  {Binary: map[string][]byte{"Signature": {0, 1}}},
		"934,464 more bytes":     {Body: bytes.Repeat([]byte("é"), 500_000)},
		"[[[[":                   {Body: []byte(strings.Repeat("[", 5000) + strings.Repeat("]", 5000))},
		"10 more attributes are": {Attributes: many},
	} {
		t.Run(want, func(t *testing.T) {
			scene(t, func(t *testing.T, w *world) {
				w.Queue.AddMessage(m)
				p := look(w).Click("No key").Press("Show the body").Has(want)
				if len(p.Body) > 100_000 || strings.Contains(p.Body, "<img src=x") {
					t.Errorf("got %d bytes, want a short page without the producer's markup", len(p.Body))
				}
			})
		})
	}
}

func TestAScopeShowsOnlyTheBodiesOfProvenLetters(t *testing.T) {
	t.Parallel()
	for _, scope := range []operator.Scope{{Tenant: "acme"}, {Operation: "refund"}} {
		t.Run(scope.Tenant+scope.Operation, func(t *testing.T) {
			scene(t, func(t *testing.T, w *world) {
				key := store.Key{Tenant: scope.Tenant, Operation: "refund", ID: "order-17"}
				w.Edit("order-17", func(r *store.Record) { exhausted(r); r.Key, r.Owner = key, "token" })
				for _, m := range []memory.Message{
					{Identity: letterid.Of(key, "a guess").String()},
					{Identity: letterid.Of(key, "").String()},
					{Attributes: map[string]string{"Idempotency-Key": key.ID}}, // A stranger uses the same key.
				} {
					m.Body = []byte("IBAN")
					w.Queue.AddMessage(m)
					p := look(w).Click("order-17").Has("Nothing proves")
					forced := p.Send(http.MethodPost, "body", p.URL.Query()).Lacks("IBAN")
					consoletest.Equal(t, "status", forced.Status, http.StatusForbidden)
					p.Press("Preview the redrive").Press("Redrive", "reason=clear the queue").Has("Done")
				}
				id := letterid.Of(key, "token")
				w.Queue.AddMessage(memory.Message{
					Identity: id.String(), Body: []byte("IBAN " + id.String()), // A stub or an envelope can repeat it.
					Attributes: map[string]string{"Claimonce-Identity": id.String()},
				})
				look(w).Click("order-17").Press("Show the body").Has("IBAN", "Claimonce-Identity").Lacks(id.Seal)
			}, func(c *console.Config) {
				c.Scope, c.Hosts = scope, []string{"localhost"}
				c.Desk.Routing = map[string]operator.Routing{"refund": {Untyped: "refund"}}
			})
		})
	}
}

func TestAnOperationsPageRedrivesOnlyItsOwnLetter(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		const redrive = "If its message is a dead letter"
		w.Edit("order-17", exhausted)
		w.Queue.Add("a")
		p := w.Open(operation("order-17")).Press(redrive).Has("No dead letter of this operation")
		w.Queue.Add("order-17", "b")
		look(w)
		p.Press(redrive).Has("order-17").Lacks(">b<")
		consoletest.Equal(t, "looks, if the letter is held", w.Queue.Opens.Load(), 2)
		w.Edit("order-17", inDoubt)
		p.Press(redrive).Has("This can take effect twice").Press("Propose", "reason=fixed").Has("Proposed")
		wantSent(t, w, "[]")
		p.As("bob").Press(redrive).Press("Approve and redrive", "reason=checked").Has("Done")
		wantSent(t, w, "[order-17]")
	}, secondPerson)
}

func TestOnlyHarmlessLettersAreSelectedAndGoAtOnce(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", exhausted)
		w.Queue.Add("order-17", "no-record")
		p := w.Open("").Press("Review").Has("Select order-17", "checked", "Select no-record")
		consoletest.Equal(t, "selected", strings.Count(p.Body, "checked"), 1)
		p.Press("Preview the redrive").Lacks("Redrive all").Press("Do all 2", "reason=fixed").Has("type the number")
		wantSent(t, w, "[]")
	})
}

func TestEncodedKeysWorkInEveryLinkFormAndSearch(t *testing.T) {
	const id = "a%2Fb%20~1,c/d@e+f=%25"
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", func(r *store.Record) { r.Key.ID, r.Key.Tenant = id, id })
		key := store.Key{Tenant: id, Operation: "refund", ID: id}
		w.Queue.AddMessage(memory.Message{Identity: letterid.Of(key, "").String(), Body: []byte(id)})
		const title = "<h1>" + id + "</h1>"
		q := url.QueryEscape(id)
		w.Open("search?q=" + q).Click(id).Has(title)
		w.Open("search?operation=refund&tenant=" + q + "&q=" + q).Has(title).Press("Dark").Has(title)
		look(w).Click(id).Press("Show the body").Click("Unknown").Has(title).
			Click("The step “pay-back” had no effect and should run again").Press("Let it run again", "reason=unpaid").
			Press("Find its dead letter").Click("Open the letter").Has(title).Press("Preview the redrive").
			Press("Redrive", "reason=fixed").Click(id).Has(title).Click("Decisions").Click(id).Has(title)
		wantSent(t, w, "["+id+"]")
	})
}
