package dynamo_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const keyAdvice = "KMS key cannot be used"

func failWithMessage(operation, code, message string) awstest.Fault {
	return awstest.FailBefore(operation, http.StatusBadRequest, code).
		WithErrorFields(map[string]any{"message": message})
}

// unusableKeyFaults returns the ways in which operation fails if a table's KMS key cannot be used.
func unusableKeyFaults(operation string) map[string]awstest.Fault {
	return map[string]awstest.Fault{
		"disabled": failWithMessage(operation, "ValidationException", "KMS key disabled error: DisabledException"),
		"deleted":  failWithMessage(operation, "ValidationException", "KMS validation error: NotFoundException"),
		"denied":   failWithMessage(operation, "AccessDeniedException", "KMS key access denied error: no grant"),
	}
}

// ErrRejected would let OnRejected fail the operation permanently, although the same writes succeed after the repair.
func TestUnusableKMSKeyDoesNotRejectATransaction(t *testing.T) {
	t.Parallel()
	for name, fault := range unusableKeyFaults("TransactWriteItems") {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r txHarness) {
				_, next, expect := r.claimed(t, "completed")
				repair := r.server.Inject(fault)
				_, err := r.swapWith(t, expect, next, r.add("s-1"))
				if !errors.Is(err, store.ErrMisconfigured) || errors.Is(err, store.ErrRejected) ||
					!strings.Contains(err.Error(), keyAdvice) {
					t.Errorf("got %v, want ErrMisconfigured with advice on the key, and no rejection", err)
				}
				repair()
				_, err = r.swapWith(t, expect, next, r.add("s-1"))
				basetest.Must(t, err)
			})
		})
	}
}

// wantTemporary fails the test unless err contains text, and lets a starting worker wait instead of exiting.
func wantTemporary(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || errors.Is(err, store.ErrMisconfigured) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a temporary error that contains %q", err, text)
	}
}

func TestReadDecidesWhetherADegradedTableCanBeUsed(t *testing.T) {
	t.Parallel()
	for _, status := range []string{"INACCESSIBLE_ENCRYPTION_CREDENTIALS", "REPLICATION_NOT_AUTHORIZED"} {
		t.Run(status, func(t *testing.T) {
			withGlobalTable(t, func(g *globalTable) {
				g.status = status
				for _, fault := range unusableKeyFaults("GetItem") {
					repair := g.server.Inject(fault)
					wantTemporary(g.T, g.storeIn(east).Check(g.Context()), keyAdvice)
					repair()
				}
				basetest.Must(g.T, g.storeIn(east).Check(g.Context()))
				if !strings.Contains(g.log.String(), status) {
					g.Errorf("got the log %q, want a warning about the status", g.log.String())
				}
				if rep := g.create(east); len(rep.Problems) > 0 {
					g.Errorf("Setup found the problems %q", rep.Problems)
				}
			})
		})
	}
}

func TestTableThatIsGoingAwayIsRefusedForItsStatus(t *testing.T) {
	withGlobalTable(t, func(g *globalTable) {
		for _, status := range []string{"ARCHIVED", "DELETING"} {
			g.status = status
			if status == "DELETING" {
				g.server.Inject(failWithMessage("DescribeTimeToLive", "ValidationException", "Cannot describe"))
			}
			err := g.storeIn(east).Check(g.Context())
			if !errors.Is(err, store.ErrMisconfigured) || !strings.Contains(err.Error(), "status is "+status) {
				g.Errorf("got %v, want ErrMisconfigured for the status %s", err, status)
			}
		}
	})
}

func TestTableThatIsBeingCreatedIsWaitedFor(t *testing.T) {
	t.Parallel()
	for _, code := range []string{"ValidationException", "ResourceNotFoundException"} {
		t.Run(code, func(t *testing.T) {
			withGlobalTable(t, func(g *globalTable) {
				g.status = "CREATING"
				finish := g.server.Inject(awstest.FailBefore("DescribeTimeToLive", http.StatusBadRequest, code))
				s := g.storeIn(east)
				wantTemporary(g.T, s.Check(g.Context()), "CREATING")
				_, err := s.Load(g.Context(), keyAt(0))
				wantTemporary(g.T, err, "CREATING")
				_, err = dynamo.PlanSetup(g.Context(), g.client(east), "claimonce")
				basetest.Must(g.T, err)

				g.status = ""
				finish()
				basetest.Must(g.T, s.Check(g.Context()))
			})
		})
	}
}

func TestExpiredCredentialsErrorMentionsAFailedRefresh(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.server.Inject(awstest.FailBefore("GetItem", http.StatusBadRequest, "ExpiredTokenException"))
	_, err := h.store.Load(t.Context(), keyAt(0))
	wantTemporary(t, err, "refresh")
}
