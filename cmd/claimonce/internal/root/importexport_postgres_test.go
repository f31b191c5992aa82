//go:build integration

package root_test

import (
	"path/filepath"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
)

func TestPostgresImportsItsOwnExportAndHandsOverToDynamoDB(t *testing.T) {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	text := exportEachSafeState(h)
	importEachSafeState(h, text)
	withCLI(t, func(_ *testing.T, dynamoDB *harness) { importEachSafeState(dynamoDB, text) })
}

func TestPostgresImportsAnExportFromDynamoDB(t *testing.T) {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	var text string
	withCLI(t, func(_ *testing.T, dynamoDB *harness) { text = exportEachSafeState(dynamoDB) })
	importEachSafeState(h, text)
}

func TestPostgresImportRefusesAnIncompleteExport(t *testing.T) {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	refusesAnIncompleteExport(t, h)
}

func TestPostgresImportRefusesAnExportThatLacksAnUnreadableRecord(t *testing.T) {
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	h.seed("good", true, nil)
	h.seed("torn", true, nil)
	pgtest.MustExec(t, pool, `UPDATE claimonce_records SET record = record || '{"state": "torn"}' WHERE key = 'torn'`)
	path := filepath.Join(t.TempDir(), "refund.jsonl")
	h.exec("export "+wholeOperation+" "+path, exitRejected)
	wantTexts(t, h.importExport(readFile(t, path), exitRejected), "is incomplete")
}

func TestPostgresImportNamesEachUnsafeRecordAndTheWayForward(t *testing.T) {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	refusesUnsafeRecords(t, h)
}
