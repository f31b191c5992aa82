// Package cli provides what the commands share: the terminal, the database with its audit trail, and the brokers.
//
// Each command package receives a [Session]. A command that changes anything prints a preview first, asks
// [Terminal.Confirm], and only then calls [Database.EnableAuditedWrites]. Code that only one command package needs
// belongs in that package.
package cli

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/ops/console"
)

// An Env is the program's access to the outside world, apart from its streams. Tests replace it.
type Env struct {
	Getenv        func(name string) string
	CurrentUser   func() string // the default name in the audit trail
	LoadAWSConfig func(ctx context.Context, service string) (aws.Config, error)
	KafkaOpts     []kgo.Opt       // extra options for all Kafka clients
	PostgresDial  pgconn.DialFunc // if set, replaces the default dialer
	ServeConsole  func(ctx context.Context, addr string, cfg console.Config, ready func(url string)) error
}

// A Session holds the state of one run of the program.
type Session struct {
	*Terminal

	DB      *Database
	Brokers *Brokers
	Env     Env
}

// NewSession returns a session that has not connected to anything yet. Close its DB after the command has run.
func NewSession(streams Streams, env Env) *Session {
	t := newTerminal(streams)
	return &Session{Terminal: t, DB: &Database{term: t, env: env}, Brokers: &Brokers{env: env}, Env: env}
}
