package dlqcmd

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// The tests of package root cover a throttled DynamoDB table.
func TestOverloadedStoreErrorNamesTheRemedy(t *testing.T) {
	t.Parallel()
	const want = "pool_max_conns=1"
	if got := withOverloadAdvice(&pgconn.PgError{Code: "53300"}, "").Error(); !strings.Contains(got, want) {
		t.Errorf("got %q, want it to contain %q", got, want)
	}
}
