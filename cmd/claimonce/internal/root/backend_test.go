package root_test

import "testing"

func TestAnEmptyPostgresFlagDoesNotSelectAnotherStore(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for _, url := range []string{"", "postgres://127.0.0.1:1/shop"} {
			h.env["CLAIMONCE_POSTGRES"] = url
			wantTexts(t, h.exec("list --postgres=", exitUsage), "--postgres is empty")
		}
	})
}

func TestTheDefaultTableNameIsNotIgnoredWhenPostgresIsSet(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.exec("list --table claimonce", exitOK)
		h.env["CLAIMONCE_POSTGRES"] = "postgres://127.0.0.1:1/shop"
		wantTexts(t, h.exec("list --table claimonce", exitUsage), "both PostgreSQL and a DynamoDB table")
		h.env["CLAIMONCE_TABLE"] = "claimonce"
		wantTexts(t, h.exec("list", exitUsage), "both PostgreSQL and a DynamoDB table")
	})
}
