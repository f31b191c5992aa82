//go:build integration

package pgaudit_test

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

// The rows record four proposals, and the approval, rejection and withdrawal of three of them.
func TestAuditRowsOf829c3029bOpenWhole(t *testing.T) {
	t.Parallel()
	const dir = "../../../tests/compat/829c3029b/"
	rows, err := os.ReadFile(dir + "audit-postgres.json")
	basetest.Must(t, err)
	lines, err := os.ReadFile(dir + "audit.jsonl")
	basetest.Must(t, err)
	pinnedPool, copyPool := pooltest.Pool(t), pooltest.Pool(t)
	pinned, copies := setUp(t, pinnedPool), setUp(t, copyPool)
	pgtest.MustExec(t, pinnedPool, `INSERT INTO claimonce_audit
		SELECT * FROM json_populate_recordset(NULL::claimonce_audit, $1::text::json)`, string(rows))

	var want []audit.Entry
	for line := range bytes.Lines(lines) {
		var e audit.Entry
		basetest.Must(t, json.Unmarshal(line, &e))
		want = append(want, e)
	}
	entries, err := pinned.Decisions(t.Context(), time.Time{})
	basetest.Must(t, err)
	if diff := testdiff.Diff(entries, want); diff != "" {
		t.Errorf("the decisions differ from the JSON lines %s", diff)
	}
	approved, err := audit.History(t.Context(), pinned, dedupe.Key{Operation: "payout", ID: "approved"})
	basetest.Must(t, err)
	if diff := testdiff.Diff(approved, want[:3]); diff != "" {
		t.Errorf("the history of the approved payout differs %s", diff)
	}

	basetest.Must(t, copies.Append(t.Context(), entries))
	const allRows = `SELECT jsonb_agg(a ORDER BY time, id) FROM claimonce_audit a`
	rewritten := pgtest.QueryValue[any](t, copyPool, allRows)
	if diff := testdiff.Diff(rewritten, pgtest.QueryValue[any](t, pinnedPool, allRows)); diff != "" {
		t.Errorf("the rewritten rows differ %s", diff)
	}
}
