package consumer_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

// probe returns the status and the body of the answer.
func probe(t *testing.T, path string, consumers ...*consumer.Consumer) string {
	t.Helper()
	answer, request := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
	consumer.Probes(consumers...).ServeHTTP(answer, request)
	return fmt.Sprint(answer.Code, " ", strings.TrimSpace(answer.Body.String()))
}

func TestProbesNameTheStateButNoError(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		c := r.Consumer()
		want := func(live, ready string) {
			t.Helper()
			elapse(70 * time.Second) // The worker tries its message every 15 s. A try must not race with the test.
			for path, want := range map[string]string{
				"/livez": live, "/readyz": ready, "/mail/readyz": ready, "/": "404 404 page not found",
			} {
				if got := probe(t, path, c); got != want {
					t.Errorf("%s: got %q, want %q", path, got, want)
				}
			}
		}
		want("200 pay: not receiving", "503 pay: not receiving")
		r.Handle = workertest.Fails(dedupe.Unavailable(errors.New(secretCard)))
		w := workertest.StartWorker(t, c)
		want("200 pay: ok", "200 pay: ok")
		c.Pause()
		want("200 pay: paused", "200 pay: paused")
		c.Resume()
		r.Queue.Send(message("k", `{}`))
		want("200 pay: waiting for the provider", "200 pay: waiting for the provider")
		r.Store.Fail(errors.New(secretCard))
		want("200 pay: store unreachable", "503 pay: store unreachable")
		r.Store.Fail(nil)
		w.Stop()
	})
}

func TestSharedProbesFailIfAnyConsumerFails(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		troubled := workertest.NewRig(t)
		troubled.Operation = "mail"
		troubled.Config.Workers, troubled.Config.Timeout = 1, time.Second
		troubled.Handle = workertest.Blocks(time.Hour)
		a, b := r.Start(), troubled.Start()
		want := func(path, want string, first, second *workertest.Worker) {
			t.Helper()
			if got := probe(t, path, first.Consumer, second.Consumer); got != want {
				t.Errorf("%s: got %q, want %q", path, got, want)
			}
		}
		elapse(time.Second)
		want("/readyz", "200 pay: ok\nmail: ok", a, b)
		troubled.Queue.Send(message("k", `{}`))
		elapse(time.Minute)
		want("/livez", "200 pay: ok\nmail: not receiving", a, b)
		want("/readyz", "503 pay: ok\nmail: not receiving", a, b)
		elapse(10 * time.Minute)
		want("/livez", "503 pay: ok\nmail: stalled", a, b)
		want("/livez", "503 mail: stalled\npay: ok", b, a)
		elapse(time.Hour)
		want("/readyz", "200 pay: ok\nmail: ok", a, b)
		a.Stop()
		b.Stop()
	})
}

func TestProbesNeedAConsumer(t *testing.T) {
	t.Parallel()
	for _, consumers := range [][]*consumer.Consumer{nil, {nil}} {
		if guard.Call(func() { consumer.Probes(consumers...) }) == nil {
			t.Errorf("got a handler for %v, want a panic", consumers)
		}
	}
}
