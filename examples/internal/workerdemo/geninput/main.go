// Command geninput writes the bundled input of examples/worker:
//
//	go run ./examples/internal/workerdemo/geninput > examples/internal/workerdemo/refunds.jsonl
//
// The output is deterministic. The prefix of each charge ID determines how the example's provider treats it.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
)

type inputLine struct {
	Attributes map[string]string `json:"attributes"`
	Body       json.RawMessage   `json:"body,omitempty"`
	Text       string            `json:"text,omitempty"`
}

func (l inputLine) chargeID() string {
	var body struct{ Charge string }
	_ = json.Unmarshal(l.Body, &body) // A malformed body yields an empty charge ID.
	return body.Charge
}

type refundGenerator struct {
	rnd *rand.Rand
	out []inputLine
}

func pickRandom(rnd *rand.Rand, choices ...string) string { return choices[rnd.IntN(len(choices))] }

func (g *refundGenerator) randomTenant() string {
	return pickRandom(g.rnd, "acme", "globex", "initech")
}

// randomKey returns a key formatted like a UUIDv4. A real key needs a cryptographic random source.
func (g *refundGenerator) randomKey() string {
	a, b := g.rnd.Uint64(), g.rnd.Uint64()
	return fmt.Sprintf("%08x-%04x-4%03x-%x%03x-%012x",
		a>>32, a>>16&0xffff, a&0xfff, 8+b>>62, b>>48&0xfff, b&0xffffffffffff)
}

func (g *refundGenerator) refundBody(charge string) string {
	return fmt.Sprintf(`{"charge":%q,"amount":%d.%02d,"currency":%q,"reason":%q}`, charge,
		1+g.rnd.IntN(900), g.rnd.IntN(100), pickRandom(g.rnd, "EUR", "USD", "GBP", "CHF"),
		pickRandom(g.rnd, "requested_by_customer", "damaged", "late_delivery", "duplicate_order", "wrong_item"))
}

func (g *refundGenerator) newChargeID(kind string) string {
	return fmt.Sprintf("ch_%s%012x", kind, g.rnd.Uint64()&0xffffffffffff)
}

func (g *refundGenerator) newRequest(kind string) inputLine {
	return inputLine{
		Attributes: map[string]string{"Idempotency-Key": g.randomKey(), "Tenant": g.randomTenant()},
		Body:       json.RawMessage(g.refundBody(g.newChargeID(kind))),
	}
}

func (g *refundGenerator) addRequests(n int, kind string) {
	for range n {
		g.out = append(g.out, g.newRequest(kind))
	}
}

func main() {
	w := bufio.NewWriter(os.Stdout)
	if err := writeInput(w); err != nil {
		fmt.Fprintln(os.Stderr, "geninput:", err)
		os.Exit(1)
	}
}

func writeInput(w *bufio.Writer) error {
	g := &refundGenerator{rnd: rand.New(rand.NewPCG(2026, 11))}
	g.addRequests(6, "late_")     // paid, but the response is lost, so the outcome is unknown
	g.addRequests(4, "lost_")     // the request never reaches the bank and times out
	g.addRequests(8, "disputed_") // declined
	g.addRequests(10, "flaky_")   // the bank is unreachable at first, but a retry succeeds
	g.addRequests(2, "broken_")   // the bank is never reachable, so the worker gives up
	g.addRequests(20, "slow_")
	g.addRequests(980, "")
	g.addSameKeyTwoTenants(5)
	const faulty = 30 // Keep the failing requests first so that their delays overlap with the rest of the run.
	rest := g.out[faulty:]
	g.rnd.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	g.addInProgressDuplicates()
	g.addCompletedDuplicates(60)
	g.addReusedKeys(6)
	g.addReformattedDuplicate()
	g.addMalformed()
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	for _, l := range g.out {
		if err := enc.Encode(l); err != nil {
			return err
		}
	}
	return w.Flush()
}

func (g *refundGenerator) addSameKeyTwoTenants(n int) {
	for range n {
		a := g.newRequest("")
		b := inputLine{
			Attributes: map[string]string{"Idempotency-Key": a.Attributes["Idempotency-Key"]},
			Body:       json.RawMessage(g.refundBody(g.newChargeID(""))),
		}
		a.Attributes["Tenant"] = "acme"
		b.Attributes["Tenant"] = "globex"
		g.out = append(g.out, a, b)
	}
}

// addInProgressDuplicates inserts two duplicates directly after each slow, late or declined request.
func (g *refundGenerator) addInProgressDuplicates() {
	var out []inputLine
	for _, l := range g.out {
		out = append(out, l)
		for _, kind := range []string{"ch_slow_", "ch_late_", "ch_disputed_"} {
			if strings.HasPrefix(l.chargeID(), kind) {
				out = append(out, l, l)
			}
		}
	}
	g.out = out
}

// pickSuccessfulRequests picks n lines whose charges the provider pays without a fault.
func (g *refundGenerator) pickSuccessfulRequests(n int) []inputLine {
	var found []inputLine
	for _, i := range g.rnd.Perm(len(g.out)) {
		l := g.out[i]
		hasKind := strings.Count(l.chargeID(), "_") > 1
		if len(found) < n && !hasKind {
			found = append(found, l)
		}
	}
	return found
}

func (g *refundGenerator) addCompletedDuplicates(n int) {
	g.out = append(g.out, g.pickSuccessfulRequests(n)...)
}

func (g *refundGenerator) addReusedKeys(n int) {
	for _, l := range g.pickSuccessfulRequests(n) {
		g.out = append(g.out, inputLine{
			Attributes: l.Attributes, Body: json.RawMessage(g.refundBody(g.newChargeID(""))),
		})
	}
}

// addReformattedDuplicate adds the same request twice. The second copy has its JSON fields reordered and its amount
// written as 4200.0.
func (g *refundGenerator) addReformattedDuplicate() {
	attrs := map[string]string{"Idempotency-Key": g.randomKey(), "Tenant": "acme"}
	g.out = append(g.out,
		inputLine{Attributes: attrs, Body: json.RawMessage(
			`{"charge":"ch_7d1f00c0ffee","amount":4200,"currency":"EUR","reason":"damaged"}`)},
		inputLine{Attributes: attrs, Body: json.RawMessage(
			`{"reason":"damaged","currency":"EUR","amount":4200.0,"charge":"ch_7d1f00c0ffee"}`)})
}

// addMalformed adds the messages that a worker must dead-letter without running them.
func (g *refundGenerator) addMalformed() {
	keyless := g.newRequest("")
	delete(keyless.Attributes, "Idempotency-Key")
	malformed := g.newRequest("")
	malformed.Attributes["Idempotency-Key"] = "'order-4711'"
	tenantless := g.newRequest("")
	delete(tenantless.Attributes, "Tenant")
	g.out = append(g.out, keyless, malformed, tenantless)
	for _, text := range []string{
		"please refund order 4711, thank you",
		`{"charge":"ch_0ddba11c0de5","amount":12.`,
		`{"charge":"ch_0ddba11c0de6","amount":1,"amount":900,"currency":"EUR"}`,
	} {
		g.out = append(g.out, inputLine{Attributes: g.newRequest("").Attributes, Text: text})
	}
}
