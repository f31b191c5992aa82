package root_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/root"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/largetable"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	basetest.ReduceGC()
	// The tests put temporary paths into command lines and golden files without quoting them.
	if dir := os.TempDir(); shellword.Quote(dir) != dir {
		_ = os.Setenv("TMPDIR", "/tmp")
	}
	m.Run()
}

var rewrite = flag.Bool("rewrite", false, "regenerate golden files")

// A harness runs CLI commands against an in-process AWS emulator, using a fake clock.
type harness struct {
	t               *testing.T
	server          *awstest.Server
	store           store.Store                // if set, dedupeClient uses it instead of the default table
	lambda          http.Handler               // stands in for AWS Lambda
	large           *largetable.SyntheticTable // if set, intercepts requests to simulate a large table
	env             map[string]string
	tenant          string // if set, passed as -t to every command that accepts a tenant
	kafka           []kgo.Opt
	postgresDial    pgconn.DialFunc
	cluster         *kfake.Cluster                  // set by openCluster
	network         *kfake.VirtualNetwork           // set by openCluster
	visit           func(b consoletest.BrowserPage) // called while the console command is running
	interactive     bool
	offline         bool                             // if true, AWS requests fail with "connection refused"
	rewriteResponse func(http.Header, []byte) []byte // if set, applied to every AWS response
	input           string
	secret          []byte          // secret used to compute fingerprints
	arn             string          // if set, the endpoints look like real AWS, and STS returns this identity
	denied          string          // service or action whose calls are denied; requires arn
	in              io.Reader       // if set, used as stdin instead of the input field
	out             io.Writer       // if set, receives stdout instead of the transcript
	errs            io.Writer       // if set, receives stderr instead of the transcript
	log             strings.Builder // transcript of all commands and their output
}

func withCLI(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	state := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		h := &harness{
			t: t, server: awstest.New(),
			env: map[string]string{"XDG_STATE_HOME": state, "CLAIMONCE_OPERATOR": "ann"},
		}
		if _, err := dynamo.Setup(t.Context(), dynamodb.NewFromConfig(h.aws()), "claimonce"); err != nil {
			t.Fatal(err)
		}
		f(t, h)
	})
}

func (h *harness) aws() aws.Config {
	cfg := aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	}
	if h.large != nil {
		cfg.HTTPClient = &http.Client{Transport: h.large}
	}
	if h.rewriteResponse != nil {
		cfg.HTTPClient = smithyhttp.ClientDoFunc(func(request *http.Request) (*http.Response, error) {
			response, err := h.server.Client().Do(request)
			if err != nil {
				return nil, err
			}
			body, err := io.ReadAll(response.Body)
			if err = errors.Join(err, response.Body.Close()); err != nil {
				return nil, err
			}
			body = h.rewriteResponse(response.Header, body)
			response.Body, response.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
			response.Header.Set("Content-Length", strconv.Itoa(len(body)))
			return response, nil
		})
	}
	if h.arn != "" {
		cfg.BaseEndpoint, cfg.HTTPClient = nil, smithyhttp.ClientDoFunc(h.simulateAWS)
	}
	if h.offline {
		cfg.HTTPClient = smithyhttp.ClientDoFunc(func(*http.Request) (*http.Response, error) {
			return nil, errors.New("connection refused")
		})
	}
	return cfg
}

func (h *harness) service(_ context.Context, name string) (aws.Config, error) {
	if h.server == nil {
		return aws.Config{}, errors.New("there is no AWS account")
	}
	cfg := h.aws()
	if name == "LAMBDA" {
		cfg.HTTPClient = smithyhttp.ClientDoFunc(func(request *http.Request) (*http.Response, error) {
			w := httptest.NewRecorder()
			h.lambda.ServeHTTP(w, request)
			return w.Result(), nil
		})
	}
	return cfg, nil
}

// run splits line on whitespace and runs it as a CLI command. Quoting is not supported, so write ~ for a space within
// an argument.
func (h *harness) run(line string) (code int, stdout, stderr string) {
	h.t.Helper()
	return h.runIn(h.t.Context(), line)
}

func (h *harness) runIn(ctx context.Context, line string) (code int, stdout, stderr string) {
	var args []string
	for word := range strings.FieldsSeq(line) {
		args = append(args, strings.ReplaceAll(word, "~", " "))
	}
	if h.tenant != "" && args[0] != "table" && args[0] != "decisions" {
		args = append(args, "-t", h.tenant)
	}
	return h.runArgs(ctx, args)
}

func (h *harness) runArgs(ctx context.Context, args []string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	in := h.in
	if in == nil {
		in = strings.NewReader(h.input)
	}
	streams := cli.Streams{Stdin: in, Stdout: &out, Stderr: &errs, Interactive: h.interactive}
	if h.out != nil {
		streams.Stdout = h.out
	}
	if h.errs != nil {
		streams.Stderr = h.errs
	}
	code = root.Run(ctx, cli.NewSession(streams, cli.Env{
		Getenv:        func(name string) string { return h.env[name] },
		CurrentUser:   func() string { return "root@here" },
		LoadAWSConfig: h.service, KafkaOpts: h.kafka, PostgresDial: h.postgresDial, ServeConsole: h.serve,
	}), args)
	h.log.WriteString("$ claimonce " + shellword.Quote(args...) + "\n" + out.String() + errs.String())
	if code != 0 {
		h.log.WriteString("exit " + string(rune('0'+code)) + "\n")
	}
	h.log.WriteString("\n")
	return code, out.String(), errs.String()
}

// exec runs a command, fails the test unless the exit code is want, and returns stdout followed by stderr.
func (h *harness) exec(line string, want int) string {
	h.t.Helper()
	code, stdout, stderr := h.run(line)
	if code != want {
		h.t.Fatalf("claimonce %s: exit %d, want %d\n%s%s", line, code, want, stdout, stderr)
	}
	return stdout + stderr
}

func (h *harness) dedupeClient(cfg dedupe.Config) *dedupe.Client {
	h.t.Helper()
	store := h.store
	if store == nil {
		var err error
		if store, err = dynamo.New(dynamodb.NewFromConfig(h.aws()), "claimonce", dynamo.Config{}); err != nil {
			h.t.Fatal(err)
		}
	}
	cfg.Fingerprint.Secret = h.secret
	return dedupetest.NewClient(h.t, store, dedupetest.RecoveryWithoutLookups(), cfg)
}

func (h *harness) wantState(key dedupe.Key, want store.State) store.Record {
	h.t.Helper()
	rec, err := engine.FromClient(h.dedupeClient(dedupe.Config{})).Load(h.t.Context(), key)
	if err != nil || rec.State != want {
		h.t.Fatalf("%s: got %s, %v, want %s", key.ID, rec.State, err, want)
	}
	return rec
}

// golden compares the transcript with a golden file, after masking revisions, message IDs and temporary paths.
func (h *harness) golden(name string) {
	h.t.Helper()
	got := regexp.MustCompile(`(--if-revision )[\w-]{8}|("revision":")[\w-]+`).ReplaceAllString(h.log.String(),
		"${1}${2}REVISION")
	got = regexp.MustCompile(`--message-id [\w-]{36}`).ReplaceAllString(got, "--message-id ID")
	got = regexp.MustCompile(`--keys \S+/keys.txt`).ReplaceAllString(got, "--keys keys.txt")
	path := filepath.Join("testdata", name+".txt")
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o600); err != nil {
			h.t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		h.t.Fatal(err)
	}
	if got != string(want) {
		h.t.Errorf("the transcript differs from %s (run 'make golden' to update it):\n%s", path, got)
	}
}

// attempt runs the operation once with a handler that returns outcome.
func (h *harness) attempt(key dedupe.Key, outcome error) {
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{MaxAttempts: 1}), key, []byte(`{}`),
		dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", outcome })
}

func wantTexts(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("missing %q in:\n%s", text, got)
		}
	}
}

const day = 24 * time.Hour

// revFlag returns the --if-revision flag that a preview would suggest for the key's current record.
func (h *harness) revFlag(id string) string {
	client := &triage.Client{Dedupe: h.dedupeClient(dedupe.Config{})}
	rec, err := engine.FromClient(client.Dedupe).Load(h.t.Context(), keyOf(id))
	basetest.Must(h.t, err)
	return " --if-revision " + client.OperatorVisibleRevision(rec)
}
