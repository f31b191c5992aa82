package awsclient_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

func TestLazyConnectorRetriesUntilItSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls, failure := 0, errors.New("no credentials")
		once := awsclient.NewLazyConnector(func(context.Context) error {
			calls++
			time.Sleep(time.Second)
			return failure
		})
		if err := once.EnsureConnected(t.Context()); err == nil || once.IsConnected() {
			t.Errorf("got %v and connected=%t, want an error and false", err, once.IsConnected())
		}
		failure = nil
		var burst sync.WaitGroup
		for range 10 {
			burst.Go(func() {
				if err := once.EnsureConnected(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		hurried, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := once.EnsureConnected(hurried); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want context.DeadlineExceeded", err)
		}
		if burst.Wait(); calls != 2 || !once.IsConnected() {
			t.Errorf("got %d calls and connected=%t, want 2 and true", calls, once.IsConnected())
		}
	})
}
