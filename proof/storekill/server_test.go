//go:build kill

package storekill_test

import (
	"context"
	"net"
	"net/http"
	"os"
	"os/exec"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"

	"github.com/claimonce/claimonce/internal/awsclient"
)

// variable names dynalite's program, cli.js, which node runs. It keeps its tables on the disk, and so over its death.
const variable = "CLAIMONCE_DYNALITE"

type server struct {
	script, dir, port, url string
	process                *exec.Cmd
}

func newServer(t *testing.T) *server {
	t.Helper()
	s := &server{script: os.Getenv(variable), dir: t.TempDir()}
	switch {
	case s.script != "":
	case os.Getenv("CI") == "true":
		t.Fatalf("%s is not set, and CI may not skip", variable)
	default:
		t.Skipf("%s is not set", variable)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0") // a port that is free, and the same each time
	if err != nil {
		t.Fatal(err)
	}
	_, s.port, _ = net.SplitHostPort(l.Addr().String())
	s.url = "http://" + l.Addr().String()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.kill)
	return s
}

// start returns when it answers.
func (s *server) start(ctx context.Context, t *testing.T) {
	t.Helper()
	s.process = exec.CommandContext(context.WithoutCancel(ctx), "node", s.script,
		"--host", "127.0.0.1", "--port", s.port, "--path", s.dir, "--createTableMs", "0", "--updateTableMs", "0")
	s.process.Stderr = t.Output()
	if err := s.process.Start(); err != nil {
		t.Fatal(err)
	}
	until(ctx, t, func() bool {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return false
		}
		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}

// kill is SIGKILL: it answers nothing that is on its way.
func (s *server) kill() {
	if s.process == nil {
		return
	}
	_ = s.process.Process.Kill()
	_ = s.process.Wait()
	s.process = nil
}

func config(endpoint string) aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &endpoint,
		HTTPClient:   awsclient.WrapHTTP(nil), // the SDK's own loses answers now and then, and would send a message twice
	}
}
