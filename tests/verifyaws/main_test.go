package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// bubble runs f as a parallel test in a synctest bubble, which has a fake clock.
func bubble(t *testing.T, f func(h *harness)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { f(newHarness(t)) })
}

func (h *harness) verify(ctx context.Context, c checklist) (out string, err error) {
	h.Helper()
	var buf bytes.Buffer
	err = runChecksAndCleanUp(ctx, options{prefix: "test-", endpoint: "http://aws.invalid"}, c, h.sqs, h.dynamo, &buf)
	return buf.String(), err
}

// leftovers returns the number of queues and tables that still exist.
func (h *harness) leftovers() int {
	h.Helper()
	ctx := context.WithoutCancel(h.Context())
	queues, err := h.sqs.ListQueues(ctx, &sqs.ListQueuesInput{})
	if err != nil {
		h.Fatal(err)
	}
	tables, err := h.dynamo.ListTables(ctx, &dynamodb.ListTablesInput{})
	if err != nil {
		h.Fatal(err)
	}
	return len(queues.QueueUrls) + len(tables.TableNames)
}

// queueFact returns a fact whose check creates a queue and then calls the given function.
func queueFact(more checkFunc) awsFact {
	return awsFact{id: "A1", name: "making", check: func(ctx context.Context, w *awsEnv) error {
		if _, err := w.newQueue(ctx); err != nil {
			return err
		}
		return more(ctx, w)
	}}
}

func TestFullRunPassesAndCleansUp(t *testing.T) {
	bubble(t, func(h *harness) {
		out, err := h.verify(h.Context(), checklist{facts: allFacts()})
		if err != nil {
			t.Errorf("verify: %v\n%s", err, out)
		}
		if !strings.Contains(out, " 0 do not hold, 0 gave no result,") {
			t.Errorf("the output lacks a summary with zero failures:\n%s", out)
		}
		if got, limit := h.server.CallCount("CreateQueue"), (options{}).estimate().queues; got > limit {
			t.Errorf("got %d queues, want at most the %d that the prompt states", got, limit)
		}
		if n := h.leftovers(); n > 0 {
			t.Errorf("%d queues and tables were left behind", n)
		}
	})
}

func TestCleanupRunsAfterFailedCheck(t *testing.T) {
	bubble(t, func(h *harness) {
		out, err := h.verify(h.Context(), checklist{facts: []awsFact{
			queueFact(func(context.Context, *awsEnv) error { return factDisprovedf("otherwise") }),
			queueFact(func(context.Context, *awsEnv) error { panic("a nil response") }),
		}})
		if err == nil || !strings.Contains(out, "DOES NOT HOLD: making: otherwise") ||
			!strings.Contains(out, "NO RESULT: making: the check panicked while reading a response: a nil response") {
			t.Errorf("verify: %v\n%s", err, out)
		}
		if n := h.leftovers(); n > 0 {
			t.Errorf("%d queues and tables were left behind", n)
		}
	})
}

func TestCleanupRunsAfterInterrupt(t *testing.T) {
	bubble(t, func(h *harness) {
		ctx, interrupt := context.WithCancel(h.Context())
		out, err := h.verify(ctx, checklist{facts: []awsFact{
			queueFact(func(ctx context.Context, _ *awsEnv) error {
				interrupt()
				return sleepContext(ctx, time.Hour)
			}),
			queueFact(func(ctx context.Context, _ *awsEnv) error { return sleepContext(ctx, time.Hour) }),
		}})
		if err == nil || !strings.Contains(err.Error(), "interrupted") || strings.Count(out, "interrupted") != 2 {
			t.Errorf("verify: %v\n%s", err, out)
		}
		if n := h.leftovers(); n > 0 {
			t.Errorf("%d queues and tables were left behind", n)
		}
	})
}

// A resource's name is recorded before the call that creates it, so it is cleaned up even if the response is lost.
func TestResourceIsDeletedEvenIfCreateResponseIsLost(t *testing.T) {
	bubble(t, func(h *harness) {
		for _, call := range []string{"CreateQueue", "CreateTable"} {
			h.server.Inject(awstest.FailAfter(call, http.StatusForbidden, "AccessDenied"))
		}
		out, err := h.verify(h.Context(), checklist{
			facts: []awsFact{queueFact(func(context.Context, *awsEnv) error { return nil })},
		})
		if err == nil || !strings.Contains(out, "NO RESULT") {
			t.Errorf("verify: %v\n%s", err, out)
		}
		if n := h.leftovers(); n > 0 {
			t.Errorf("%d queues and tables were left behind", n)
		}
	})
}

func TestCleanupErrorListsRemainingResources(t *testing.T) {
	bubble(t, func(h *harness) {
		for _, call := range []string{"DeleteQueue", "DeleteTable"} {
			h.server.Inject(awstest.FailBefore(call, http.StatusForbidden, "AccessDenied"))
		}
		_, err := h.verify(h.Context(), checklist{facts: []awsFact{queueFact(func(context.Context, *awsEnv) error {
			return nil
		})}})
		for _, want := range []string{"queue test-", "table test-", "whose names begin with test-"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
		if n := h.leftovers(); n != 2 {
			t.Errorf("%d queues and tables were left behind, want 2", n)
		}
	})
}

func TestNothingIsCreatedIfAccessIsDenied(t *testing.T) {
	for _, call := range []string{"GetQueueUrl", "DescribeTable", "ListQueues", "ListTables"} {
		t.Run(call, func(t *testing.T) {
			bubble(t, func(h *harness) {
				remove := h.server.Inject(awstest.FailBefore(call, http.StatusForbidden, "AccessDenied"))
				checks := h.untrackedSuite(func(*awsEnv) error { return nil })
				checks.facts = allFacts()
				out, err := h.verify(h.Context(), checks)
				remove()
				if err == nil || !strings.Contains(err.Error(), "so nothing was created") || out != "" {
					h.Errorf("verify: %v\n%s", err, out)
				}
				if n := h.leftovers() + h.server.CallCount("CreateQueue") + h.server.CallCount("CreateTable"); n > 0 {
					h.Errorf("%d queues and tables were created, want none", n)
				}
			})
		})
	}
}

func TestKeepFlagSkipsCleanup(t *testing.T) {
	bubble(t, func(h *harness) {
		var out bytes.Buffer
		err := runChecksAndCleanUp(h.Context(), options{prefix: "test-", keep: true},
			checklist{facts: []awsFact{queueFact(func(context.Context, *awsEnv) error {
				return nil
			})}}, h.sqs, h.dynamo, &out)
		if err != nil || !strings.Contains(out.String(), "Kept all resources with the prefix test-") ||
			h.leftovers() != 2 {
			t.Errorf("verify: %v, %d left\n%s", err, h.leftovers(), out.String())
		}
	})
}

func TestInterruptWithKeepFlagDoesNotReportDeletion(t *testing.T) {
	bubble(t, func(h *harness) {
		ctx, interrupt := context.WithCancel(h.Context())
		facts := checklist{facts: []awsFact{queueFact(func(context.Context, *awsEnv) error {
			interrupt()
			return nil
		})}}
		var out bytes.Buffer
		err := runChecksAndCleanUp(ctx, options{prefix: "test-", keep: true}, facts, h.sqs, h.dynamo, &out)
		if err == nil || !strings.Contains(err.Error(), "were kept") || strings.Contains(out.String(), "deleting") {
			t.Errorf("got %v, want it to say that the resources were kept; output:\n%s", err, out.String())
		}
	})
}

func TestInvalidArgumentsAreRejected(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"-prefix", ""}, "-prefix"},
		{[]string{"-prefix", "a b"}, "-prefix"},
		{[]string{"-prefix", strings.Repeat("x", 41)}, "-prefix"},
		{[]string{"queue"}, "unexpected argument"},
	} {
		if _, err := parseFlags(c.args, &bytes.Buffer{}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("parse(%q): got %v, want an error with %q", c.args, err, c.want)
		}
	}
	if _, err := parseFlags([]string{"-help"}, &bytes.Buffer{}); err == nil {
		t.Error("parse(-help): want flag.ErrHelp")
	}
}

func TestPlanStatesResourcesDestinationsTimeAndCost(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	printPlan(&out, options{library: true}, newHarness(t).sqs, dynamodb.New(dynamodb.Options{}))
	for _, want := range []string{"tables: 7 on AWS", "queues: up to 400 on http://aws.invalid", "minutes", "USD"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want it to contain %q", &out, want)
		}
	}
}

// RELEASING.md relies on this line, so a run that was redirected to an emulator must not print it.
func TestSummarySaysAWSOnlyIfNoServiceIsRedirected(t *testing.T) {
	for _, redirected := range []string{"nothing", "SQS", "DynamoDB"} {
		t.Run(redirected, func(t *testing.T) {
			bubble(t, func(h *harness) { // Whatever the endpoint, the harness serves every request in memory.
				if redirected != "SQS" {
					h.sqs = sqs.New(h.sqs.Options(), func(o *sqs.Options) { o.BaseEndpoint = nil })
				}
				if redirected != "DynamoDB" {
					h.dynamo = dynamodb.New(h.dynamo.Options(), func(o *dynamodb.Options) { o.BaseEndpoint = nil })
				}
				out, err := h.verify(h.Context(), h.untrackedSuite(func(*awsEnv) error { return nil }))
				basetest.Must(h, err)
				basetest.WantEqual(h, "the summary names AWS",
					strings.Contains(out, "1 library checks on AWS: 1 passed, 0 failed"), redirected == "nothing")
			})
		})
	}
}

func TestInterruptDeclinesThePrompt(t *testing.T) {
	bubble(t, func(h *harness) {
		stdin, keyboard := io.Pipe()
		defer func() { _ = keyboard.Close() }()
		ctx, interrupt := context.WithCancel(h.Context())
		time.AfterFunc(time.Second, interrupt)
		basetest.WantEqual(h, "proceeds", askToProceed(ctx, stdin, io.Discard), false)
		basetest.WantEqual(h, "proceeds", askToProceed(h.Context(), strings.NewReader("yes\n"), io.Discard), true)
	})
}

// This test runs the whole command against a local server. It is not parallel because it sets environment variables.
func TestNothingIsCreatedWithoutConfirmation(t *testing.T) {
	basetest.SetIsolatedAWSEnv(t, accessKeyEnv())
	h := newHarness(t)
	l, err := h.server.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	for _, answer := range []string{"", "no\n", "y\n"} {
		var out bytes.Buffer
		err := run(t.Context(), []string{"-endpoint", l.URL(), "-region", "eu-west-1"},
			strings.NewReader(answer), &out, &out)
		if err == nil || !strings.Contains(out.String(), "USD") ||
			!strings.Contains(out.String(), "eu-west-1") || len(h.server.Calls()) > 0 {
			t.Errorf("answer %q: %v, %d calls\n%s", answer, err, len(h.server.Calls()), out.String())
		}
	}
	err = run(t.Context(), []string{"-known", "nowhere.txt"},
		strings.NewReader("yes\n"), &bytes.Buffer{}, &bytes.Buffer{})
	if err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want an error for the missing -known file", err)
	}
}

// runUntilPrompt runs the command with the given environment and declines its prompt, so that it calls no server. It
// returns nil if the command got as far as the prompt.
func runUntilPrompt(t *testing.T, env map[string]string, args ...string) error {
	t.Helper()
	basetest.SetIsolatedAWSEnv(t, env)
	var out bytes.Buffer
	err := run(t.Context(), append(args, "-region", "eu-west-1"), strings.NewReader("no\n"), &out, &out)
	if strings.Contains(out.String(), "Continue?") {
		return nil
	}
	return err
}

func accessKeyEnv() map[string]string {
	return map[string]string{"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
}

func writeTempFile(t *testing.T, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file")
	basetest.Must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// This test is not parallel because it sets environment variables.
func TestAccessKeyMustNotOverrideProfileOnAWS(t *testing.T) {
	const emulator = "http://127.0.0.1:1"
	profiles := writeTempFile(t, "[test-account]\naws_access_key_id = a\naws_secret_access_key = b\n")
	profile := map[string]string{"AWS_PROFILE": "test-account", "AWS_SHARED_CREDENTIALS_FILE": profiles}
	key := accessKeyEnv()
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`<Response><AssumeRoleWithWebIdentityResult><Credentials>
			<AccessKeyId>c</AccessKeyId><SecretAccessKey>d</SecretAccessKey>
			<Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></Response>`))
	}))
	defer sts.Close()
	token := map[string]string{
		"AWS_WEB_IDENTITY_TOKEN_FILE": writeTempFile(t, "token"), "AWS_ROLE_ARN": "arn:aws:iam::1:role/ci",
		"AWS_ENDPOINT_URL_STS": sts.URL,
	}
	for _, c := range []struct {
		name    string
		env     []map[string]string
		refused bool
	}{
		{"only a profile", []map[string]string{profile}, false},
		{"only a key", []map[string]string{key}, false},
		{"both", []map[string]string{profile, key}, true},
		{"only a web identity token", []map[string]string{token}, false},
		{"a profile and a web identity token", []map[string]string{profile, token}, true},
		{"both on an emulator", []map[string]string{profile, key, {"AWS_ENDPOINT_URL": emulator}}, false},
		{"both with only SQS emulated", []map[string]string{profile, key, {"AWS_ENDPOINT_URL_SQS": emulator}}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			env := map[string]string{}
			for _, part := range c.env {
				maps.Copy(env, part)
			}
			err := runUntilPrompt(t, env)
			if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "would override AWS_PROFILE") {
				t.Errorf("got %v, want a refusal that names AWS_PROFILE: %v", err, c.refused)
			}
		})
	}
}
