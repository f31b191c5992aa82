//go:build integration

package root_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
)

func TestPostgresEraseLeavesNoCopy(t *testing.T) {
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	erasesEveryCopy(h, func() string {
		// Reading every table of the schema also covers any that a later migration adds.
		return withDecodedBase64(pgtest.QueryValue[string](t, pool, `
			SELECT string_agg(query_to_xml(format('TABLE %I', tablename), true, false, '')::text, '')
			FROM pg_tables WHERE schemaname = current_schema()`))
	})
}
