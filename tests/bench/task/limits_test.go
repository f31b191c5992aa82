package task_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/claimonce/claimonce/tests/bench/task"
)

// An early retry after a failed payment request could pay twice, because the search may not show the payment yet.
func TestOnlyAFailedSearchIsRetriedEarly(t *testing.T) {
	t.Parallel()
	for failingMethod, want := range map[string]bool{http.MethodGet: true, http.MethodPost: false} {
		bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == failingMethod {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_, _ = w.Write([]byte("[]")) // This fails only if the client is gone.
		}))
		tuned := task.Task{Provider: bank.URL, SearchFirst: true, Limits: task.Limits{MaxLatency: time.Minute}}
		_, err := tuned.PayByHand(t.Context(), task.Refund{Charge: "ch_1"})
		bank.Close()
		if got := tuned.Limits.RetriesEarly(err); err == nil || got != want {
			t.Errorf("%s fails: got error %v, early retry %t, want an error, %t", failingMethod, err, got, want)
		}
	}
}
