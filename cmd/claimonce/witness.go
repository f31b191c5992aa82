package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/audit"
	auditdynamo "github.com/claimonce/claimonce/audit/dynamo"
	"github.com/claimonce/claimonce/dedupe"
)

// A witness says who runs a command and why, and where the audit entries go.
type witness struct{ command, by, reason, table, file string }

func (a *app) witnessFlags(cmd *cobra.Command) *witness {
	w, f := &witness{command: cmd.Name()}, cmd.Flags()
	f.StringVar(&w.reason, "reason", "", "`why`, for the audit trail")
	f.StringVar(&w.by, "by", cmp.Or(a.env("CLAIMONCE_OPERATOR"), a.who()),
		"`who` decides, recorded beside the AWS identity; default CLAIMONCE_OPERATOR, else login name and machine")
	f.Lookup("by").DefValue = "" // the help is the same everywhere
	f.StringVar(&w.table, "audit-table", a.env("CLAIMONCE_AUDIT_TABLE"),
		"DynamoDB `name` of the audit trail's table, required on AWS; default CLAIMONCE_AUDIT_TABLE")
	f.StringVar(&w.file, "audit-file", a.env("CLAIMONCE_AUDIT_FILE"),
		"`path` of the trail for an emulator; default CLAIMONCE_AUDIT_FILE, else $XDG_STATE_HOME/claimonce/audit.jsonl")
	return w
}

func (w *witness) check() error {
	if strings.TrimSpace(w.reason) == "" {
		return usage("say why with --reason: it goes into the record and the audit trail")
	}
	if strings.TrimSpace(w.by) == "" {
		return usage("say who decides with --by")
	}
	return nil
}

// open finds the trail and the caller's identity. Without them a command must change nothing.
func (w *witness) open(ctx context.Context, a *app) (*trail, error) {
	cfg, err := a.aws(ctx, "DYNAMODB")
	if err != nil {
		return nil, err
	}
	client, t := dynamodb.NewFromConfig(cfg), &trail{witness: w, last: &last{}}
	if !emulated(aws.ToString(client.Options().BaseEndpoint)) {
		if w.table == "" {
			return nil, usage("on AWS a change needs a shared audit trail: set --audit-table or " +
				"CLAIMONCE_AUDIT_TABLE. To make one: claimonce table create --audit-table NAME")
		}
		if t.last.caller, err = caller(ctx, cfg); err != nil {
			return nil, err
		}
	}
	if t.last.Sink, t.where, err = w.sink(ctx, a, client); err != nil {
		return nil, fmt.Errorf("nothing was changed, since the audit trail cannot be opened: %w", err)
	}
	t.Trail, err = audit.New(t.last, audit.Config{}) //nolint:contextcheck // it outlives the decision
	return t, err
}

// announceTable stores the one entry of a command that works through the whole table.
func (w *witness) announceTable(ctx context.Context, a *app) error {
	t, err := w.open(ctx, a)
	if err != nil {
		return err
	}
	return errors.Join(t.announce(ctx, a, dedupe.Record{}), t.end(ctx, a))
}

func emulated(endpoint string) bool {
	return strings.HasPrefix(endpoint, "http://") && !strings.Contains(endpoint, ".amazonaws.com")
}

// caller needs no permission: https://docs.aws.amazon.com/STS/latest/APIReference/API_GetCallerIdentity.html
func caller(ctx context.Context, cfg aws.Config) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	out, err := sts.NewFromConfig(cfg).GetCallerIdentity(ctx, nil)
	if err != nil {
		return "", fmt.Errorf("nothing was changed: the audit trail needs your identity; check access to STS: %w", err)
	}
	return aws.ToString(out.Arn), nil
}

func (w *witness) sink(ctx context.Context, a *app, client *dynamodb.Client) (audit.Sink, string, error) {
	if w.table != "" {
		t, err := auditdynamo.New(client, w.table, auditdynamo.Config{})
		if err != nil {
			return nil, "", err
		}
		return t, "table " + w.table, t.Check(ctx)
	}
	path := w.file
	if path == "" {
		state := a.env("XDG_STATE_HOME")
		if home := a.env("HOME"); state == "" && home != "" {
			state = filepath.Join(home, ".local", "state")
		}
		if state == "" {
			return nil, "", errors.New("say where the entry goes, with --audit-table or --audit-file")
		}
		path = filepath.Join(state, "claimonce", "audit.jsonl")
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return nil, "", err
		}
	}
	f, err := audit.OpenFile(path, audit.FileConfig{Sync: true})
	return f, path, err
}

// whoami is the login name and the machine: what can be told without asking.
func whoami() string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	host, _ := os.Hostname() // told as far as it is known
	return name + "@" + cmp.Or(host, "unknown")
}
