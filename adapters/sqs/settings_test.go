package sqs_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

// wantError checks that err contains all of texts, and that it wraps ErrMisconfigured if and only if setup is true.
func wantError(t *testing.T, err error, setup bool, texts ...string) {
	t.Helper()
	if err == nil || errors.Is(err, queue.ErrMisconfigured) != setup {
		t.Errorf("got %v, want an error (wrapping ErrMisconfigured: %v)", err, setup)
		return
	}
	for _, want := range texts {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want it to contain %q", err, want)
		}
	}
}

// withAttributes is like inBubble, but overrides the queue's attributes. An empty value removes a default attribute.
func withAttributes(t *testing.T, attributes map[string]string, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newHarness(t, attributes)) })
}

func TestCheckAcceptsValidQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		if err := h.open(adapter.Config{}).Check(t.Context()); err != nil {
			t.Error(err)
		}
		if got := h.log.String(); got != "" {
			t.Errorf("Check logged %q, want nothing", got)
		}
	})
}

func TestCheckReportsMissingQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.queue = strings.Replace(h.queue, "work", "miss", 1)
		wantError(t, h.open(adapter.Config{}).Check(t.Context()), true,
			"miss", "eu-west-1", "does not exist", "check its URL")
	})
}

func TestCheckReportsMissingDeadLetterQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		err := h.open(adapter.Config{DeadLetterURL: h.dead + "-missing"}).Check(t.Context())
		wantError(t, err, true, "dead-letter queue of work", "work-dead-missing", "does not exist")
		// The redrive policy remains after its dead-letter queue is deleted. Check only logs a warning, because it
		// cannot distinguish a deleted queue from one that the role is not allowed to see.
		if _, err := h.client.DeleteQueue(t.Context(), &sqs.DeleteQueueInput{QueueUrl: &h.dead}); err != nil {
			t.Fatal(err)
		}
		h.openChecked()
		if got := h.log.String(); !strings.Contains(got, "WARN") || !strings.Contains(got, "does not exist") {
			t.Errorf("got log %q, want a warning about the missing queue", got)
		}
	})
}

func TestCheckRejectsShortVisibilityTimeout(t *testing.T) {
	withAttributes(t, map[string]string{"VisibilityTimeout": "2"}, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		wantError(t, s.Check(t.Context()), true,
			"work hides a received message for only 2s", "Config.VisibilityTimeout", "at least 3s")
		if _, err := s.Receive(t.Context(), 1); !errors.Is(err, queue.ErrMisconfigured) {
			t.Errorf("got %v from Receive, want ErrMisconfigured", err)
		}
		if err := h.open(adapter.Config{VisibilityTimeout: 30 * time.Second}).Check(t.Context()); err != nil {
			t.Errorf("got %v although Config.VisibilityTimeout is set", err)
		}
	})
}

func TestCheckWarnsIfQueueHasNoDeadLetterQueue(t *testing.T) {
	withAttributes(t, map[string]string{"RedrivePolicy": ""}, func(t *testing.T, h *harness) {
		if err := h.open(adapter.Config{}).Check(t.Context()); err != nil {
			t.Error(err)
		}
		for _, want := range []string{
			"WARN", "no dead-letter queue", "redrive policy or set Config.DeadLetterURL", "queue=work",
			"so do the messages behind them",
		} {
			if got := h.log.String(); !strings.Contains(got, want) {
				t.Errorf("got log %q, want it to contain %q", got, want)
			}
		}
	})
	withAttributes(t, map[string]string{"RedrivePolicy": ""}, func(t *testing.T, h *harness) {
		if err := h.open(adapter.Config{DeadLetterURL: h.dead}).Check(t.Context()); err != nil || h.log.String() != "" {
			t.Errorf("got %v and log %q, want neither when Config.DeadLetterURL is set",
				err, h.log.String())
		}
	})
}

func TestCheckRefreshesReceiveLimitAfterOneMinute(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.setReceiveLimit(3)
		if got := h.open(adapter.Config{}).Describe().MaxReceives; got != 0 {
			t.Errorf("got MaxReceives %d before the first Check, want 0 so that no delivery counts as final", got)
		}
		s := h.openChecked()
		h.setReceiveLimit(10)
		for _, want := range []int{3, 10} {
			elapse(31 * time.Second)
			if err := s.Check(t.Context()); err != nil || s.Describe().MaxReceives != want {
				t.Errorf("got the limit %d and %v, want %d", s.Describe().MaxReceives, err, want)
			}
		}
	})
}

func (h *harness) setReceiveLimit(receives int) {
	h.t.Helper()
	if _, err := h.client.SetQueueAttributes(h.t.Context(), &sqs.SetQueueAttributesInput{
		QueueUrl: &h.queue, Attributes: map[string]string{"RedrivePolicy": h.policy(h.dead, receives)},
	}); err != nil {
		h.t.Fatal(err)
	}
}

func (h *harness) openChecked() *adapter.Source {
	h.t.Helper()
	s := h.open(adapter.Config{})
	if err := s.Check(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
	return s
}

func (h *harness) openAt(url string) *adapter.Source {
	h.t.Helper()
	kept := h.queue
	defer func() { h.queue = kept }()
	h.queue = url
	return h.open(adapter.Config{})
}

// Errors that only an operator can fix wrap ErrMisconfigured and explain the fix. Transient errors do not.
func TestCheckDistinguishesMisconfigurationFromTransientErrors(t *testing.T) {
	for code, want := range map[string]string{
		"AccessDeniedException":          "allow sqs:ReceiveMessage",
		"AccessDenied":                   "sqs:GetQueueAttributes on the dead-letter queue",
		"InvalidClientTokenId":           "AWS_PROFILE",
		"UnrecognizedClientException":    "set AWS_ENDPOINT_URL; on AWS, check AWS_PROFILE",
		"SignatureDoesNotMatch":          "AWS_PROFILE",
		"InvalidAddress":                 "region",
		"ExpiredTokenException":          "could not refresh them",
		"com.amazonaws.sqs#AccessDenied": "allow sqs:ReceiveMessage",
		"InternalError":                  "",
		"ThrottlingException":            "",
		"RequestExpired":                 "",
	} {
		t.Run(code, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				status := http.StatusForbidden
				if want == "" {
					status = http.StatusServiceUnavailable
				}
				s := h.open(adapter.Config{})
				remove := h.server.Inject(awstest.FailBefore("GetQueueAttributes", status, code))
				wantError(t, s.Check(t.Context()), want != "", "get the attributes of work", want)
				_, err := s.Describe().MaxRedeliveryAge(t.Context())
				wantError(t, err, want != "", want)
				// The failure is not cached, so the next Check succeeds.
				remove()
				if err := s.Check(t.Context()); err != nil {
					t.Errorf("got %v after the fault was removed", err)
				}
			})
		})
	}
}

func TestQueueAttributesAreCached(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.server.ResetCalls()
		h.send("body")
		for range 2 {
			if err := s.Check(t.Context()); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Describe().MaxRedeliveryAge(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		h.take(s, 1)
		if got := h.server.CallCount("GetQueueAttributes"); got != 2 {
			t.Errorf("got %d calls, want one for the queue and one for its dead-letter queue", got)
		}
	})
}

func TestUnansweredGetQueueAttributesTimesOut(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		remove := h.server.Inject(awstest.Delay("GetQueueAttributes", 24*time.Hour, 0))
		defer remove()
		before := time.Now()
		_, err := s.Receive(t.Context(), 1)
		wantError(t, err, false, "work")
		if got := time.Since(before); got > time.Minute {
			t.Errorf("Receive took %v, want at most 1m", got)
		}
	})
}

func TestMaxRedeliveryAgeUsesLongerRetentionPeriod(t *testing.T) {
	const days = 24 * time.Hour
	for _, c := range []struct {
		queue, dead string
		policy      bool
		want        time.Duration
	}{
		{"345600", "1209600", true, 14 * days},
		{"864000", "86400", true, 10 * days},
		{"60", "", false, time.Minute},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			attributes := map[string]string{"MessageRetentionPeriod": c.queue}
			if c.policy {
				attributes["RedrivePolicy"] = h.policy(h.makeQueue("own-dead",
					map[string]string{"MessageRetentionPeriod": c.dead}), 1000)
			}
			s := h.openAt(h.makeQueue("own", attributes))
			if got, err := s.Describe().MaxRedeliveryAge(t.Context()); err != nil || got != c.want {
				t.Errorf("%+v: got %v, %v", c, got, err)
			}
			if got := s.Describe().Window; got != 0 {
				t.Errorf("got the window %v, want none, because the default covers every queue", got)
			}
		})
	}
}

// If access to the dead-letter queue's attributes is denied, the source assumes the maximum retention period, because
// an underestimate would allow late duplicates to run.
func TestMaxRetentionIsAssumedForUnreadableDeadLetterQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		deny := awstest.FailBefore("", http.StatusForbidden, "AccessDeniedException")
		deny.Match = func(c awstest.Call) bool { return bytes.Contains(c.Body, []byte("work-dead")) }
		h.server.Inject(deny)
		s := h.openChecked()
		if got, err := s.Describe().MaxRedeliveryAge(t.Context()); err != nil || got != 14*24*time.Hour {
			t.Errorf("got %v, %v, want 14 days", got, err)
		}
		if got := h.log.String(); !strings.Contains(got, "WARN") || !strings.Contains(got, "sqs:GetQueueAttributes") {
			t.Errorf("got log %q, want a warning that names the missing permission", got)
		}
	})
}

func TestMissingDeadLetterQueueIsNotBlamedOnlyOnPermissions(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		missing := awstest.FailBefore("", http.StatusBadRequest, "QueueDoesNotExist")
		missing.Match = func(c awstest.Call) bool { return bytes.Contains(c.Body, []byte("work-dead")) }
		h.server.Inject(missing)
		h.openChecked()
		if got := h.log.String(); !strings.Contains(got, "check that it exists") {
			t.Errorf("got log %q, want a warning that the queue may not exist", got)
		}
	})
}

// rewritingClient is an HTTP client that rewrites response bodies.
type rewritingClient struct {
	base   *http.Client
	change func(body string) string
}

func (a rewritingClient) Do(r *http.Request) (*http.Response, error) {
	resp, err := a.base.Do(r)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return nil, err
	}
	text := a.change(string(body))
	resp.Body, resp.ContentLength = io.NopCloser(strings.NewReader(text)), int64(len(text))
	return resp, nil
}

func (h *harness) rewriteResponses(change func(body string) string) {
	h.client = sqs.New(h.client.Options(), func(o *sqs.Options) {
		o.HTTPClient = rewritingClient{h.server.Client(), change}
	})
}

func TestMissingQueueAttributesFallBackToDefaults(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.rewriteResponses(func(body string) string {
			for _, name := range []string{"VisibilityTimeout", "MessageRetentionPeriod", "MaximumMessageSize"} {
				body = strings.ReplaceAll(body, `"`+name+`"`, `"X`+name+`"`)
			}
			return body
		})
		s := h.open(adapter.Config{})
		if err := s.Check(t.Context()); err != nil {
			t.Error(err)
		}
		if got, err := s.Describe().MaxRedeliveryAge(t.Context()); err != nil || got != 14*24*time.Hour {
			t.Errorf("got %v, %v, want the maximum SQS retention period", got, err)
		}
		if got := s.Describe().VisibilityTimeout; got != 30*time.Second {
			t.Errorf("got %v, want the SQS default of 30s", got)
		}
	})
}

func TestMalformedRedrivePolicyRequiresDeadLetterURL(t *testing.T) {
	for _, policy := range []string{`{\"deadLetterTargetArn\":\"work-dead\"}`, `{`} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.rewriteResponses(func(body string) string {
				i := strings.Index(body, `"RedrivePolicy":"`)
				if i < 0 {
					return body
				}
				i += len(`"RedrivePolicy":"`)
				return body[:i] + policy + body[strings.Index(body[i:], `}"`)+i+1:]
			})
			wantError(t, h.open(adapter.Config{}).Check(t.Context()),
				true, "redrive policy of work", "set Config.DeadLetterURL")
			if err := h.open(adapter.Config{DeadLetterURL: h.dead}).Check(t.Context()); err != nil {
				t.Errorf("got %v although Config.DeadLetterURL is set", err)
			}
		})
	}
}

func TestCheckReportsMissingCredentials(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.client = sqs.New(h.client.Options(), func(o *sqs.Options) {
			o.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
				return aws.Credentials{}, errors.New("no provider")
			})
		})
		s := h.open(adapter.Config{})
		wantError(t, s.Check(t.Context()), true, "no credentials", "AWS_PROFILE", "IAM role")
		_, err := s.Receive(t.Context(), 1)
		wantError(t, err, true, "no credentials", "AWS_PROFILE")
	})
}
