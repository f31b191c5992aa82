package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// badRequestResponse returns an HTTP 400 response with the given JSON error body.
func badRequestResponse(body string) *http.Response {
	return &http.Response{
		StatusCode: http.StatusBadRequest, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body)),
	}
}

// reasons returns the JSON body of a TransactionCanceledException with the given cancellation reason codes.
func reasons(codes ...string) string {
	var list []string
	for _, c := range codes {
		list = append(list, fmt.Sprintf(`{"Code":%q,"Message":"why"}`, c))
	}
	return `{"__type":"com.amazonaws.dynamodb.v20120810#TransactionCanceledException",` +
		`"Message":"Transaction cancelled","CancellationReasons":[` + strings.Join(list, ",") + `]}`
}

// The cases cover the five lists of cancellation reasons in the report below, plus others that could be confused with
// them. In each list, the first reason belongs to the record's write.
// Reported elsewhere: all canceled transactions were treated alike. https://github.com/eng-floe/floecat/pull/257
func TestCancellationReasonsAreDistinguished(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		codes    []string
		index    int
		code     string // expected CanceledError.Code, or "" if ErrConflict is expected
		is       []error
		advice   string
		requests int
	}{
		"duplicate": {[]string{"ConditionalCheckFailed", "None"}, 0, "", nil, "", 2},
		"persistent conflict": {
			[]string{"TransactionConflict", "None"}, -1, "TransactionConflict", nil, "try again soon", 4,
		},
		"throttled": {
			[]string{"ThrottlingError", "TransactionConflict"}, -1, "ThrottlingError", nil, "back off", 1,
		},
		"validation": {
			[]string{"ValidationError", "None"},
			-1, "ValidationError",
			[]error{store.ErrMisconfigured},
			"fix the write", 1,
		},
		"application item collection full": {
			[]string{"None", "ItemCollectionSizeLimitExceeded"},
			0,
			"ItemCollectionSizeLimitExceeded",
			[]error{store.ErrRejected},
			"full", 2,
		},
		"record's item collection full": {
			[]string{"ItemCollectionSizeLimitExceeded", "None"},
			-1,
			"ItemCollectionSizeLimitExceeded",
			[]error{store.ErrMisconfigured},
			"local index", 1,
		},
		"application write exceeds throughput": {
			[]string{"None", "ProvisionedThroughputExceeded"}, 0, "ProvisionedThroughputExceeded", nil, "back off", 1,
		},
		"application write conflicts": {
			[]string{"None", "TransactionConflict"}, 0, "TransactionConflict", nil, "soon", 4,
		},
		"application write is invalid": {
			[]string{"None", "ValidationError"},
			0, "ValidationError",
			[]error{store.ErrMisconfigured, store.ErrRejected},
			"fix the write", 2,
		},
		"application condition fails": {
			[]string{"None", "ConditionalCheckFailed"},
			0,
			"ConditionalCheckFailed",
			[]error{store.ErrRejected},
			"not met", 2,
		},
		"application condition fails while the record is contended": {
			[]string{"TransactionConflict", "ConditionalCheckFailed"},
			0,
			"ConditionalCheckFailed",
			[]error{store.ErrRejected},
			"not met", 2,
		},
		"validation error outranks failed condition": {
			[]string{"None", "ThrottlingError", "ConditionalCheckFailed", "ValidationError"},
			2, "ValidationError",
			[]error{store.ErrMisconfigured, store.ErrRejected},
			"fix the write", 2,
		},
		"failed condition outranks full collection": {
			[]string{"None", "ItemCollectionSizeLimitExceeded", "ConditionalCheckFailed"},
			1, "ConditionalCheckFailed",
			[]error{store.ErrRejected},
			"not met", 2,
		},
		"full collection outranks throttling": {
			[]string{"ThrottlingError", "ItemCollectionSizeLimitExceeded"},
			0,
			"ItemCollectionSizeLimitExceeded",
			[]error{store.ErrRejected},
			"full", 2,
		},
		"throttling outranks conflict": {
			[]string{"None", "TransactionConflict", "ThrottlingError"}, 1, "ThrottlingError", nil, "back off", 1,
		},
		"unrecognized code": {[]string{"None", "SomethingNew"}, 0, "SomethingNew", nil, "why", 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r txHarness) {
				claim, next, expect := r.claimed(t, "completed")
				body := reasons(c.codes...)
				s, requests := r.failingStore(t, "TransactWriteItems", body, body, body, body, body)
				_, err := s.CompareAndSwapWith(t.Context(), next.Key, expect, next,
					[]types.TransactWriteItem{r.add("s-1")})
				if *requests != c.requests {
					t.Errorf("got %d requests, want %d", *requests, c.requests)
				}
				if conflict := c.code == ""; errors.Is(err, store.ErrConflict) != conflict {
					t.Fatalf("got %v, want a conflict: %v", err, conflict)
				}
				for _, sentinel := range []error{store.ErrMisconfigured, store.ErrRejected, store.ErrTooLarge} {
					if want := slices.Contains(c.is, sentinel); errors.Is(err, sentinel) != want {
						t.Errorf("errors.Is(%v, %v) = %v, want %v", err, sentinel, !want, want)
					}
				}
				got, ok := errors.AsType[*dynamo.CanceledError](err)
				if c.code != "" &&
					(!ok || got.Index != c.index || got.Code != c.code || !strings.Contains(err.Error(), c.advice)) {
					t.Errorf("got %+v (%v), want write %d, %s, and %q in the text", got, err, c.index, c.code, c.advice)
				}
				r.wantStored(t, next.Key, claim)
			})
		})
	}
}

// A transaction that conflicts with another one is retried after a short delay.
func TestTransactionConflictIsRetriedWithBackoff(t *testing.T) {
	inBubble(t, func(t *testing.T, r txHarness) {
		_, next, expect := r.claimed(t, "completed")
		body := reasons("TransactionConflict", "None")
		s, requests := r.failingStore(t, "TransactWriteItems", body, body)
		started := time.Now()
		_, err := s.CompareAndSwapWith(t.Context(), next.Key, expect, next, []types.TransactWriteItem{r.add("s-1")})
		if err != nil || *requests != 3 {
			t.Errorf("got %v after %d requests, want success after 3", err, *requests)
		}
		if took := time.Since(started); took < 40*time.Millisecond || took > time.Second {
			t.Errorf("the retries took %v, want some backoff but at most 1s in total", took)
		}
		r.wantStored(t, next.Key, next)
	})
}

// The store stops retrying a transaction conflict when the caller's context is done.
func TestConflictRetriesStopWhenContextIsDone(t *testing.T) {
	inBubble(t, func(t *testing.T, r txHarness) {
		_, next, expect := r.claimed(t, "completed")
		body := reasons("TransactionConflict", "None")
		s, requests := r.failingStore(t, "TransactWriteItems", body, body, body, body)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		_, err := s.CompareAndSwapWith(ctx, next.Key, expect, next, []types.TransactWriteItem{r.add("s-1")})
		c, ok := errors.AsType[*dynamo.CanceledError](err)
		if !ok || c.Code != "TransactionConflict" || *requests != 1 {
			t.Errorf("got %v after %d requests, want TransactionConflict after 1 request", err, *requests)
		}
	})
}

// Unlike DynamoDB, some servers omit the cancellation reasons. The store then reads the record to determine the
// outcome.
func TestCancellationWithoutReasonsFallsBackToRead(t *testing.T) {
	inBubble(t, func(t *testing.T, r txHarness) {
		claim, next, expect := r.claimed(t, "completed")
		s, _ := r.failingStore(t, "TransactWriteItems", reasons(), reasons("None", "None"), reasons())
		writes := []types.TransactWriteItem{r.add("s-1")}
		for range 2 {
			_, err := s.CompareAndSwapWith(t.Context(), next.Key, expect, next, writes)
			if err == nil || errors.Is(err, store.ErrConflict) || errors.Is(err, store.ErrRejected) {
				t.Errorf("record unchanged: got %v, want an error other than ErrConflict or ErrRejected", err)
			}
		}
		r.wantStored(t, next.Key, claim)
		r.put(t, expect, next)
		current, err := s.CompareAndSwapWith(t.Context(), next.Key, expect, next, writes)
		if diff := testdiff.Diff(current, next); !errors.Is(err, store.ErrConflict) || diff != "" {
			t.Errorf("record changed: got %v, want ErrConflict with the stored record %s", err, diff)
		}
	})
}

// When an application write is rejected, only the record shows whether an earlier attempt committed. If the record
// cannot be read, the outcome is unknown.
func TestRejectionIsInconclusiveIfRecordCannotBeRead(t *testing.T) {
	inBubble(t, func(t *testing.T, r txHarness) {
		_, next, expect := r.claimed(t, "completed")
		s, _ := r.failingStore(t, "TransactWriteItems", reasons("None", "ConditionalCheckFailed"))
		r.server.Inject(awstest.FailBefore("GetItem", 500, "InternalServerError"))
		_, err := s.CompareAndSwapWith(t.Context(), next.Key, expect, next, []types.TransactWriteItem{r.add("s-1")})
		if err == nil || errors.Is(err, store.ErrRejected) || errors.Is(err, store.ErrConflict) {
			t.Errorf("got %v, want an error other than ErrConflict or ErrRejected", err)
		}
	})
}

// None of these PutItem errors may be mistaken for a duplicate, and the handler must not run after any of them.
func TestPutItemErrorsAreNotReportedAsConflicts(t *testing.T) {
	t.Parallel()
	for code, c := range map[string]struct {
		message string
		setup   bool // whether ErrMisconfigured is expected
	}{
		"TransactionConflictException": {"Transaction is ongoing for the item", false},
		"ThrottlingException":          {"Throughput exceeds the current capacity of your table", false},
		"ProvisionedThroughputExceededException": {
			"The level of configured provisioned throughput was exceeded", false,
		},
		"RequestLimitExceeded": {
			"Throughput exceeds the current throughput limit for your account", false,
		},
		"ItemCollectionSizeLimitExceededException": {"Collection size exceeded", false},
		"InternalServerError":                      {"", false},
		"ValidationException": {
			"One or more parameter values were invalid: Missing the key pk in the item", true,
		},
	} {
		t.Run(code, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r txHarness) {
				body := fmt.Sprintf(`{"__type":"com.amazonaws.dynamodb.v20120810#%s","message":%q}`, code, c.message)
				many := make([]string, 100)
				for i := range many {
					many[i] = body
				}
				s, _ := r.failingStore(t, "PutItem", many...)
				rec := sample(t, "claimed")
				_, err := s.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(noon), rec)
				if err == nil || errors.Is(err, store.ErrConflict) ||
					errors.Is(err, store.ErrMisconfigured) != c.setup || errors.Is(err, store.ErrTooLarge) {
					t.Errorf("CompareAndSwap: got %v, want an error other than ErrConflict (ErrMisconfigured: %v)",
						err, c.setup)
				}
				client, key, runs := newDedupeClient(t, s, dedupe.Config{}), keyOf(t), 0
				_, err = dedupetest.Do(t.Context(), client, key, []byte("1"),
					func(context.Context, *dedupe.Operation) (int, error) {
						runs++
						return 1, nil
					})
				if err == nil || errors.Is(err, dedupe.ErrInProgress) || errors.Is(err, store.ErrConflict) ||
					errors.Is(err, store.ErrMisconfigured) != c.setup || runs != 0 {
					t.Errorf("Do: got %v after %d runs, want the store's error and no runs", err, runs)
				}
				if !strings.Contains(err.Error(), code) {
					t.Errorf("got error %q, want it to contain the code %s", err, code)
				}
				wantClaim(t, newDedupeClient(t, r.store, dedupe.Config{}), key, `1`, outcome.Claimed)
			})
		})
	}
}

// A claim that conflicts with a transaction is retried. This happens when a duplicate arrives while the completion is
// being written.
func TestPutIsRetriedAfterTransactionConflict(t *testing.T) {
	inBubble(t, func(t *testing.T, r txHarness) {
		body := `{"__type":"com.amazonaws.dynamodb.v20120810#TransactionConflictException","message":"Transaction is ` +
			`ongoing for the item"}`
		s, requests := r.failingStore(t, "PutItem", body, body, body)
		rec := sample(t, "claimed")
		started := time.Now()
		if _, err := s.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(noon), rec); err != nil || *requests != 4 {
			t.Errorf("got %v after %d requests, want success after 4", err, *requests)
		}
		if took := time.Since(started); took < 100*time.Millisecond || took > time.Second {
			t.Errorf("the retries took %v, want some backoff but at most 1s in total", took)
		}
		r.wantStored(t, rec.Key, rec)
	})
}

// The first attempt commits, but its response is lost. The retry is then rejected because of the item that the first
// attempt wrote, and the cancellation reasons do not show that the record has changed.
func TestRejectedRetryReturnsTheCommittedRecord(t *testing.T) {
	t.Parallel()
	for _, own := range []string{"None", "TransactionConflict", "ThrottlingError"} {
		t.Run(own, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r txHarness) {
				_, next, expect := r.claimed(t, "large")
				writes := []types.TransactWriteItem{r.insert("s-1")}
				if _, err := r.swapWith(t, expect, next, writes...); err != nil {
					t.Fatal(err)
				}
				s, _ := r.failingStore(t, "TransactWriteItems", reasons(own, "None", "ConditionalCheckFailed"))
				current, err := s.CompareAndSwapWith(t.Context(), next.Key, expect, next, writes)
				diff := testdiff.Diff(current, next)
				if !errors.Is(err, store.ErrConflict) || errors.Is(err, store.ErrRejected) || diff != "" {
					t.Errorf("got %v, want a conflict with its own write %s", err, diff)
				}
			})
		})
	}
}

// DynamoDB might reject an item that passed the size check in item.go. An oversized record must produce ErrTooLarge,
// which the dedupe client handles, whereas an oversized application item must produce ErrRejected.
func TestSizeErrorsDistinguishRecordFromApplicationItem(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		at int
		is error
	}{
		"the record": {0, store.ErrTooLarge}, "an application item": {1, store.ErrRejected},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r txHarness) {
				_, next, expect := r.claimed(t, "large")
				codes := []string{"None", "None"}
				codes[c.at] = "ValidationError"
				body := strings.ReplaceAll(reasons(codes...), `"why"`,
					`"Item size has exceeded the maximum allowed size"`)
				s, _ := r.failingStore(t, "TransactWriteItems", body)
				_, err := s.CompareAndSwapWith(t.Context(), next.Key, expect, next,
					[]types.TransactWriteItem{r.add("s-1")})
				for _, sentinel := range []error{
					store.ErrTooLarge, store.ErrRejected, store.ErrMisconfigured, store.ErrConflict,
				} {
					if want := errors.Is(c.is, sentinel); errors.Is(err, sentinel) != want {
						t.Errorf("errors.Is(%v, %v) should be %v", err, sentinel, want)
					}
				}
			})
		})
	}
}

// A malformed application write makes the completion fail promptly. Retrying it would hold the lease indefinitely.
func TestMalformedWriteIsRejected(t *testing.T) {
	t.Parallel()
	for name, w := range map[string]types.TransactWriteItem{
		"no table": {Put: &types.Put{Item: map[string]types.AttributeValue{}}},
		"expression": {
			Update: &types.Update{
				TableName:        aws.String("sales"),
				Key:              map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "x"}},
				UpdateExpression: aws.String("SET"),
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t)
				client, key := newDedupeClient(t, h.store, dedupe.Config{Transactional: true}), keyOf(t)
				op := wantClaim(t, client, key, `{}`, outcome.Claimed).Operation
				start := time.Now()
				set := dedupetest.RunHandler(t.Context(), op,
					func(_ context.Context, op *dedupe.Operation) (store.Result, error) {
						return store.Result{}, dynamo.Tx(op, w)
					})
				if set.State != store.StateRetryable || set.Err != nil ||
					set.HandlerErr == nil || !strings.Contains(set.HandlerErr.Error(), "write") {
					t.Errorf("got %v, %v, %v; want a retryable state and a handler error about the write",
						set.State, set.Err, set.HandlerErr)
				}
				if took := time.Since(start); took > 10*time.Second {
					t.Errorf("the attempt took %v, want at most 10s", took)
				}
			})
		})
	}
}
