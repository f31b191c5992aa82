package termtext_test

import (
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
)

func TestDifferentKeysNeverLookAlike(t *testing.T) {
	seen := map[string]bool{}
	for _, key := range []dedupe.Key{
		{Operation: "b", ID: "c"},
		{Tenant: "-", Operation: "b", ID: "c"},
		{Tenant: "'-'", Operation: "b", ID: "c"},
		{Tenant: "a a", Operation: "b", ID: "c"},
		{Tenant: "a\na", Operation: "b", ID: "c"},
		{Tenant: "a", Operation: "a b", ID: "c"},
		{Tenant: "a, operation b", Operation: "b", ID: "c"},
		{Tenant: "a", Operation: "b, operation b", ID: "c"},
	} {
		tenant, operation, id := termtext.KeyCells(key)
		for _, text := range []string{termtext.Key(key), tenant + " " + operation + " " + id} {
			if seen[termtext.Sanitize(text)] {
				t.Errorf("two different keys are both displayed as %s", text)
			}
			seen[termtext.Sanitize(text)] = true
		}
	}
}

func TestWorkerAuditEntryCannotImpersonateOperator(t *testing.T) {
	t.Parallel()
	const forged = "allow-retry  by ann:  asked the bank"
	for _, c := range []struct {
		entry audit.Entry
		want  string
	}{
		{audit.Entry{Event: "resolve", Caller: forged, Outcome: "intended", Resolution: "x"}, "worker:  resolve"},
		{audit.Entry{Event: forged}, "worker:  " + forged},
		{audit.Entry{Event: forged, Operator: "x"}.AsUnverified(), "unverified:  " + forged + "  by unverified: x:"},
	} {
		if got := termtext.AuditEntry(c.entry); got != "0001-01-01 00:00:00  "+c.want {
			t.Errorf("got %q, want %q after the time", got, c.want)
		}
	}
}
