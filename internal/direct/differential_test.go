package direct_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/directtest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// stored is what claim writes. A retry meets it if the first response was lost.
const stored = `{"id":{"S":"0:6:refundk"},"schema":{"N":"1"},"operation":{"S":"refund"},"key":{"S":"k"},` +
	`"state":{"S":"in_progress"},"revision":{"S":"r1"}}`

var faults = map[string]fault{
	"success":      func(context.Context, *reply) {},
	"lost":         func(_ context.Context, r *reply) { r.err = errors.New("connection reset") },
	"cut":          func(_ context.Context, r *reply) { r.cut = true },
	"silent":       func(ctx context.Context, r *reply) { <-ctx.Done(); r.err = ctx.Err() },
	"no JSON":      func(_ context.Context, r *reply) { r.body = "<html>" },
	"bad gateway":  func(_ context.Context, r *reply) { r.status, r.body = 502, "{}" },
	"bad CRC":      func(_ context.Context, r *reply) { r.header.Set("X-Amz-Crc32", "1") },
	"no number":    func(_ context.Context, r *reply) { r.header.Set("X-Amz-Crc32", "x") },
	"bad MD5":      func(_ context.Context, r *reply) { r.body = strings.Replace(r.body, "abc", "abd", 1) },
	"empty":        func(_ context.Context, r *reply) { r.status, r.body = 204, "" },
	"null":         func(_ context.Context, r *reply) { r.body = "null" },
	"proxy":        func(_ context.Context, r *reply) { r.status, r.body = 407, "<html>" },
	"no code":      refuse(400, ""),
	"server error": refuse(500, "InternalServerError"),
	"throttled":    refuse(400, "ThrottlingException"),
	"denied":       refuse(400, "AccessDeniedException"),
	"no table":     refuse(400, "ResourceNotFoundException"),
	"odd refusal":  refuse(500, "ConditionalCheckFailedException"),
	"refusal": func(_ context.Context, r *reply) {
		r.status, r.body = 400, `{"__type":"aws#ConditionalCheckFailedException","Item":`+stored+`}`
	},
}

// A caller opens a store or source, and returns a function that makes one call.
type caller func(t *testing.T, cfg aws.Config, sdkOnly bool) func() (any, error)

var callers = map[string]caller{
	"put": func(t *testing.T, cfg aws.Config, sdkOnly bool) func() (any, error) {
		store, err := dynamo.New(dynamodb.NewFromConfig(cfg), "records", dynamo.Config{SDKOnly: sdkOnly})
		if err != nil {
			t.Fatal(err)
		}
		return func() (any, error) { return claim(t.Context(), store) }
	},
	"standard queue": receiveAndDelete("refunds"),
	"FIFO queue":     receiveAndDelete("refunds.fifo"),
}

const queues = "https://sqs.eu-west-1.amazonaws.com/111111111111/"

func receiveAndDelete(name string) caller {
	return func(t *testing.T, cfg aws.Config, sdkOnly bool) func() (any, error) {
		source, err := adapter.New(sqs.NewFromConfig(cfg), queues+name,
			adapter.Config{SDKOnly: sdkOnly, Visibility: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = source.Close(context.WithoutCancel(t.Context())) })
		return func() (any, error) {
			got, err := source.Receive(t.Context(), 1)
			if len(got) == 0 {
				return nil, err
			}
			_, err = source.Settle(t.Context(), got[0], queue.Disposal{Disposition: queue.Acked})
			synctest.Wait()
			return []any{got[0].ID, got[0].Body, got[0].Attributes}, err
		}
	}
}

// wantSame makes one call, lets change act on the server, and compares the next two calls on both paths.
func wantSame(t *testing.T, open caller, change func(*server)) (transcript string) {
	t.Helper()
	seen := map[bool]string{}
	for _, sdkOnly := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newServer(t)
			cfg := s.config()
			cfg.HTTPClient = directtest.Watch(s, sdkOnly, t.Errorf)
			call := open(t, cfg, sdkOnly)
			if _, err := call(); err != nil {
				t.Fatal(err)
			}
			s.transcript = nil // The rehearsal has taken a token of its own.
			change(s)
			for range 2 {
				out, err := call()
				s.notef("result %+v, error %v of types %s", out, err, typesOf(err))
			}
			seen[sdkOnly] = strings.Join(s.transcript, "\n")
		})
	}
	if seen[false] != seen[true] {
		t.Errorf("got on the direct path:\n%s\nwant as through the SDK:\n%s", seen[false], seen[true])
	}
	return seen[false]
}

func TestBothPathsTreatEveryResponseAlike(t *testing.T) {
	t.Parallel()
	for name, open := range callers {
		for kind, f := range faults {
			t.Run(name+"/"+kind, func(t *testing.T) {
				wantSame(t, open, func(s *server) { s.script = []fault{f} })
			})
		}
	}
}

func TestRetryAfterALostResponseMeetsItsOwnRevision(t *testing.T) {
	t.Parallel()
	got := wantSame(t, callers["put"], func(s *server) { s.script = []fault{faults["lost"], faults["refusal"]} })
	if !regexp.MustCompile(`(?s:attempt=2.*)Revision:r1.*` + store.ErrConflict.Error()).MatchString(got) {
		t.Errorf("got %s, want a second attempt and a conflict with revision r1", got)
	}
}

func TestLostReceiveIsRepeatedOnlyOnAFIFOQueue(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"standard queue": false, "FIFO queue": true} {
		got := wantSame(t, callers[name], func(s *server) { s.script = []fault{faults["lost"]} })
		if strings.Contains(got, "attempt=2") != want {
			t.Errorf("%s: got %s, want a retry: %v", name, got, want)
		}
	}
}

func TestBothPathsCorrectTheClock(t *testing.T) {
	t.Parallel()
	for _, ahead := range []time.Duration{time.Hour, -time.Hour} {
		got := wantSame(t, callers["put"], func(s *server) { s.ahead = ahead })
		if n := strings.Count(got, "POST"); n != 3 {
			t.Errorf("got %d requests, want one that is refused, its retry and the next call", n)
		}
	}
}

func TestBothPathsFollowRenewedCredentialsAndTheDate(t *testing.T) {
	t.Parallel()
	for _, open := range callers {
		wantSame(t, open, func(s *server) {
			s.creds.AccessKeyID, s.creds.SecretAccessKey, s.creds.SessionToken = "key2", "secret2", "token2"
		})
		wantSame(t, open, func(s *server) { s.creds.SessionToken = "" })
		wantSame(t, open, func(*server) { time.Sleep(25 * time.Hour) })
	}
}

// A receive is not retried, so even the first one must use the time that the SDK has learned.
func TestFirstReceiveKnowsTheClockSkew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		s.ahead = time.Hour
		source, err := adapter.New(sqs.NewFromConfig(s.config()), queues+"refunds",
			adapter.Config{Visibility: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		_ = source.Check(t.Context()) // Only the date of its response matters.
		got, err := source.Receive(t.Context(), 1)
		if err := errors.Join(err, source.Close(t.Context())); err != nil || len(got) != 1 {
			t.Errorf("got %d messages and %v, want one", len(got), err)
		}
	})
}
