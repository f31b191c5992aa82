package dynamoaudit_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/audittest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
)

// validKeys returns the audit table's correct key schema as alternating attribute names and types.
func validKeys() []string { return []string{"operation", "S", "entry_at", "S"} }

func TestCheckReportsAllTableProblems(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys   []string
		ttl    string
		want   []string // substrings expected in the error from Check
		atOnce bool     // whether Check fails even with KeepForever, which needs no TTL
	}{
		"valid table":         {validKeys(), "expires_at", nil, false},
		"TTL off":             {validKeys(), "", []string{"its TTL is off"}, false},
		"wrong TTL attribute": {validKeys(), "ttl", []string{"its TTL is on the attribute ttl, not expires_at"}, false},
		"no sort key": {
			validKeys()[:2], "expires_at",
			[]string{"its key is operation (S, HASH), not operation (S, HASH) and entry_at (S, RANGE)"},
			true,
		},
		"wrong partition key": {
			[]string{"id", "S", "entry_at", "S"}, "expires_at", []string{"its key is id (S, HASH)"}, true,
		},
		"wrong sort key type": {
			[]string{"operation", "S", "entry_at", "N"}, "expires_at", []string{"entry_at (N, RANGE)"}, true,
		},
		"wrong key and TTL off": {[]string{"id", "S"}, "", []string{"its key is id", "its TTL is off"}, true},
		"records table":         {[]string{"id", "S"}, "expires_at", []string{"use another table"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client := clientOf(awstest.New())
			create(t, client, "audit", c.ttl, c.keys...)
			table, err := dynamoaudit.New(client, "audit", dynamoaudit.Config{})
			if err != nil {
				t.Fatal(err)
			}
			err = table.Check(t.Context())
			if (err != nil) != (len(c.want) > 0) || (err != nil && !errors.Is(err, dedupe.ErrMisconfigured)) {
				t.Fatalf("got %v, want %q", err, c.want)
			}
			for _, part := range c.want {
				if !strings.Contains(fmt.Sprint(err), part) {
					t.Errorf("got %v\nwant it to contain %q", err, part)
				}
			}
			forever, err := dynamoaudit.New(client, "audit", dynamoaudit.Config{Retention: dynamoaudit.KeepForever})
			if err != nil {
				t.Fatal(err)
			}
			if err := forever.Check(t.Context()); (err != nil) != c.atOnce {
				t.Errorf("Check with KeepForever: got %v", err)
			}
		})
	}
}

func TestSetupAddsOnlyMissingSettings(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys     []string // key schema of the existing table, or nil if there is no table
		ttl      string
		want     dynamoaudit.Report
		problems int
	}{
		"no table":            {nil, "", dynamoaudit.Report{Created: true}, 0},
		"already set up":      {validKeys(), "expires_at", dynamoaudit.Report{}, 0},
		"interrupted":         {validKeys(), "", dynamoaudit.Report{Added: []string{"TTL on expires_at"}}, 0},
		"wrong TTL attribute": {validKeys(), "ttl", dynamoaudit.Report{}, 1},
		"unrelated table":     {[]string{"id", "S"}, "", dynamoaudit.Report{}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := awstest.New()
				client := clientOf(server)
				if len(c.keys) > 0 {
					create(t, client, "audit", c.ttl, c.keys...)
				}
				rep, err := dynamoaudit.Setup(t.Context(), client, "audit")
				if err != nil || rep.Created != c.want.Created || !slices.Equal(rep.Added, c.want.Added) ||
					len(rep.Problems) != c.problems || len(rep.Warnings) > 0 {
					t.Errorf("got %+v, %v, want %+v and %d problems", rep, err, c.want, c.problems)
				}
				server.ResetCalls()
				again, err := dynamoaudit.Setup(t.Context(), client, "audit")
				if err != nil || again.Created || len(again.Added) > 0 ||
					len(again.Problems) != c.problems || server.CallCount("UpdateTimeToLive") > 0 {
					t.Errorf("second Setup: got %+v, %v, want no changes", again, err)
				}
				table, err := dynamoaudit.New(client, "audit", dynamoaudit.Config{})
				if err != nil || (table.Check(t.Context()) == nil) != (c.problems == 0) {
					t.Errorf("New failed or Check disagrees with Setup: %v", err)
				}
			})
		})
	}
}

// Some DynamoDB emulators do not support TTL at all, and others can describe it but not enable it.
func TestSetupWarnsIfServerLacksTTLSupport(t *testing.T) {
	t.Parallel()
	for _, operation := range []string{"DescribeTimeToLive", "UpdateTimeToLive"} {
		server := awstest.New()
		server.Inject(awstest.FailBefore(operation, 400, "UnknownOperationException"))
		client := clientOf(server)
		rep, err := dynamoaudit.Setup(t.Context(), client, "audit")
		if err != nil || !rep.Created || len(rep.Problems) > 0 || len(rep.Warnings) != 1 {
			t.Errorf("without %s: got %+v, %v, want a warning", operation, rep, err)
		}
		table, err := dynamoaudit.New(client, "audit", dynamoaudit.Config{})
		if err != nil {
			t.Fatal(err)
		}
		if err := table.Check(t.Context()); (err != nil) != (operation == "UpdateTimeToLive") {
			t.Errorf("without %s: Check returned %v", operation, err)
		}
		if err := table.Append(t.Context(), audittest.SampleEntries(audittest.NthOperationKey(1), 1)); err != nil {
			t.Errorf("without %s: %v", operation, err)
		}
	}
}

// Setup must not mistake a missing permission for a server without TTL support, or the table could be left without TTL
// and nobody would notice.
func TestSetupFailsWhenAccessIsDenied(t *testing.T) {
	t.Parallel()
	for _, operation := range []string{"CreateTable", "DescribeTable", "DescribeTimeToLive", "UpdateTimeToLive"} {
		server := awstest.New()
		server.Inject(awstest.FailBefore(operation, 400, "AccessDeniedException"))
		_, err := dynamoaudit.Setup(t.Context(), clientOf(server), "audit")
		if !strings.Contains(fmt.Sprint(err), "AccessDenied") {
			t.Errorf("%s: got %v", operation, err)
		}
	}
}

func TestCheckReportsMissingPermissions(t *testing.T) {
	t.Parallel()
	for _, operation := range []string{"DescribeTable", "DescribeTimeToLive"} {
		server := awstest.New()
		table := newTable(t, clientOf(server), dynamoaudit.Config{})
		server.Inject(awstest.FailBefore(operation, 400, "AccessDeniedException"))
		err := table.Check(t.Context())
		if !errors.Is(err, dedupe.ErrMisconfigured) || !strings.Contains(err.Error(), "lack a required permission") {
			t.Errorf("%s: got %v", operation, err)
		}
	}
}

func TestSetupWaitsForTableUntilContextExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		// Simulate a new table that is not yet visible to DescribeTable.
		remove := server.Inject(awstest.FailBefore("DescribeTable", 400, "ResourceNotFoundException"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := dynamoaudit.Setup(ctx, clientOf(server), "audit"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
		time.AfterFunc(10*time.Second, remove)
		rep, err := dynamoaudit.Setup(t.Context(), clientOf(server), "audit")
		if err != nil || rep.Created || len(rep.Added) != 1 {
			t.Errorf("got %+v, %v, want Setup to finish the interrupted run", rep, err)
		}
	})
}

func TestNewReportsAllInvalidSettings(t *testing.T) {
	t.Parallel()
	_, err := dynamoaudit.New(nil, "", dynamoaudit.Config{Retention: -5})
	for _, part := range []string{"client is nil", "name is empty", "Retention is -5ns"} {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("got %v, want it to contain %q", err, part)
		}
	}
	if _, err := dynamoaudit.Setup(t.Context(), nil, ""); err == nil {
		t.Error("Setup with a nil client returned no error")
	}
}

func TestUnusableKMSKeyIsNotBlamedOnTheSchema(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	table := newTable(t, clientOf(server), dynamoaudit.Config{})
	server.Inject(awstest.FailBefore("", 400, "ValidationException").
		WithErrorFields(map[string]any{"message": "KMS key disabled error: DisabledException"}))
	if err := table.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "KMS key cannot be used") {
		t.Errorf("got %v, want advice on the key", err)
	}
}
