package root

import (
	"cmp"
	"context"
	"os"
	"os/user"

	"github.com/aws/aws-sdk-go-v2/aws"
	"golang.org/x/term"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/ops/console"
)

func processStreams() cli.Streams {
	onTerminal := term.IsTerminal(int(os.Stderr.Fd()))
	return cli.Streams{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Interactive: onTerminal && term.IsTerminal(int(os.Stdin.Fd())), ProgressBars: onTerminal,
	}
}

func processEnv() cli.Env {
	return cli.Env{
		Getenv: os.Getenv, CurrentUser: whoami, ServeConsole: console.Serve,
		LoadAWSConfig: func(ctx context.Context, service string) (aws.Config, error) {
			cfg, _, err := awsclient.LoadConfig(ctx, service)
			return cfg, err
		},
	}
}

// whoami returns user@host.
func whoami() string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	host, _ := os.Hostname()
	return name + "@" + cmp.Or(host, "unknown")
}
