package root_test

import (
	"context"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/keylist"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/std/csvtable"
	"github.com/claimonce/claimonce/queue"
)

func FuzzKeyIsTheSameWhereverItTravels(f *testing.F) {
	for _, id := range []string{
		"order-17", "ORDER#17", "50%20off", "café 1", "e\u0301", `a"b`, `x\';evil;#`, "a,b", "a|b", `\.`, "-", "=1+1",
		" a", `"a"`, "a\n", "\xff", "\ufffe", "\ue000", "\U0001FFFE", "escaped:a", "escaped:=25", "0:6:refunda",
		strings.Repeat("\U0001F600", 255), strings.Repeat("x", 256), "\u200b", "4.41E+15", "1.2345678e+07",
	} {
		f.Add("", id)
		f.Add(id, id)
	}
	f.Add("Tenant", "Key")
	f.Add("key", "tenant")
	f.Fuzz(func(t *testing.T, tenant, id string) {
		if strings.TrimSpace(id) == "" || tenant != "" && strings.TrimSpace(tenant) == "" {
			return
		}
		key := wantSameKeyFromAllSources(t, tenant, id)
		if got := dlqmeta.ParseIdentity(dlqmeta.IdentityOf(key, "").String()).Key(); got != key {
			t.Errorf("dead letter: got %q, want %q", got.StoreID(), key.StoreID())
		}
		for _, want := range cli.KeyArgs(key) {
			if got := shellword.Unescape(strings.Trim(onTerminal(shellword.Quote(want)), `"`)); got != want {
				t.Errorf("command: got %q, want %q", got, want)
			}
		}
		wantKeyListRoundTrip(t, key)
	})
}

// wantSameKeyFromAllSources checks that every key source derives the same key from id, and returns that key. The first
// worker gets id from a KeyFunc and forwards the resulting key in an outbox message. The other workers read the
// forwarded key or the original id from an attribute or from the body.
func wantSameKeyFromAllSources(t *testing.T, tenant, id string) dedupe.Key {
	t.Helper()
	var seen []dedupe.Key
	run := func(key consumer.KeySource, from consumer.TenantSource, m queue.Message) *consumertest.Worker {
		cfg := consumer.Config{
			Operation: "refund", Key: key, Recovery: dedupe.AtLeastOnce(),
			Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ map[string]string) (int, error) {
				seen = append(seen, op.Key())
				return 0, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "next", Key: op.Key().ID, Body: []byte("{}")})
			}),
		}
		if tenant != "" {
			cfg.Tenant = from
		}
		w := consumertest.New(t)
		if end := w.Run(cfg, m); end != consumertest.Completed {
			t.Fatalf("got %+v, want it completed", w.Outcomes[0])
		}
		return w
	}
	keyFunc := consumer.KeyFunc(func(context.Context, *queue.Message) (string, error) { return id, nil })
	tenantFunc := consumer.TenantFunc(func(context.Context, *queue.Message) (string, error) { return tenant, nil })
	sent := run(keyFunc, tenantFunc, consumertest.Message("", "{}")).Outcomes[0].Sent[0]

	var attributes []string
	if tenant != "" {
		attributes = []string{"Tenant", seen[0].Tenant}
	}
	run(consumer.KeySource{}, consumer.TenantAttribute("Tenant"), consumertest.Message(sent.Key, "{}", attributes...))
	for _, fields := range [][2]string{{seen[0].Tenant, sent.Key}, {tenant, id}} {
		if strings.ContainsRune(fields[0]+" "+fields[1], '\ufffd') { // JSON cannot hold invalid UTF-8.
			continue
		}
		body, _ := json.Marshal(map[string]string{"tenant": fields[0], "id": fields[1]})
		run(consumer.KeyField("/id"), consumer.TenantField("/tenant"), consumertest.Message("", body))
	}
	for i, key := range seen {
		if key != seen[0] {
			t.Errorf("worker %d: got %q, want %q", i, key.StoreID(), seen[0].StoreID())
		}
	}
	return seen[0]
}

// wantKeyListRoundTrip checks that key survives a round trip through a key list. The parser may reject the key only if
// it looks like a full id, an escaped argument or a number that a spreadsheet has rounded.
func wantKeyListRoundTrip(t *testing.T, key dedupe.Key) {
	t.Helper()
	var text strings.Builder
	if err := keylist.Write(&text, []dedupe.Key{key}); err != nil {
		t.Fatal(err)
	}
	list := strings.NewReader(onTerminal(text.String()))
	entries, err := keylist.Parse(list, keylist.Options{Operation: key.Operation})
	mayBeRejected := strings.Contains(key.ID, ":refund") || strings.Contains(key.StoreID(), "escaped:") ||
		looksRounded(key.ID) || looksRounded(key.Tenant)
	if err != nil && mayBeRejected {
		return
	}
	if err != nil || len(entries) != 1 || entries[0].Key != key {
		t.Errorf("list %q: got %d keys and the error %v, want %q", text.String(), len(entries), err, key.StoreID())
	}
}

// onTerminal returns text as it would be written to the operator's terminal.
func onTerminal(text string) string {
	var out strings.Builder
	_, _ = io.WriteString(termtext.NewSafeWriter(&out), text)
	return out.String()
}

func looksRounded(value string) bool {
	return strings.Contains(value, "E") && csvtable.IsRounded(value)
}
