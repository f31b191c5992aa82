//go:build long

package localtest_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
)

const productionQueue = "https://sqs.eu-west-1.amazonaws.com/123456789012/mails"

func mailer(mails *atomic.Int32) consumer.Config {
	return consumer.Config{
		Operation: "mail", Handler: countingRoute("mail", mails).Handler, Recovery: dedupe.AtLeastOnce(),
	}
}

// A slowTopic simulates slow delivery by holding back sent messages. It releases one on every tenth GetQueueAttributes
// call.
type slowTopic struct {
	*awstest.Server

	held  chan *http.Request
	looks atomic.Int32
}

func (s *slowTopic) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Header.Get("X-Amz-Target") {
	case "AmazonSQS.SendMessage":
		body, _ := io.ReadAll(r.Body)
		later := r.Clone(context.WithoutCancel(r.Context()))
		later.Body = io.NopCloser(bytes.NewReader(body))
		s.held <- later
		_, _ = io.WriteString(w, "{}")
		return
	case "AmazonSQS.GetQueueAttributes":
		if s.looks.Add(1)%10 == 0 && len(s.held) > 0 {
			s.Server.ServeHTTP(httptest.NewRecorder(), <-s.held)
		}
	}
	s.Server.ServeHTTP(w, r)
}

func TestRunWaitsForMessagesThatArriveLate(t *testing.T) {
	server := httptest.NewServer(&slowTopic{Server: awstest.New(), held: make(chan *http.Request, 2)})
	t.Cleanup(server.Close)
	setEndpoint(t, server.URL)
	var mails atomic.Int32
	stack := localtest.New(t)
	stack.Send(consumertest.Message("a", 1))
	stack.Run(mailer(&mails))
	if mails.Load() != 1 {
		t.Fatalf("got %d emails, want 1", mails.Load())
	}
	stack.Send(consumertest.Message("b", 1), consumertest.Message("c", 1))
	stack.WaitForMessages(2)
	stack.Run(mailer(&mails))
	if mails.Load() != 3 {
		t.Errorf("got %d emails, want 3", mails.Load())
	}
}

func TestMissingMessagesOrUnexpectedStoreFailTheTest(t *testing.T) {
	t.Parallel()
	cfg := mailer(new(atomic.Int32))
	withStore := cfg
	withStore.Store = memstore.New()
	for name, c := range map[string]struct {
		test func(*localtest.Stack)
		want string
	}{
		"Run":          {func(s *localtest.Stack) { s.Run(cfg) }, "saw 0 of 1 messages"},
		"Wait":         {(*localtest.Stack).Wait, "saw 0 of 1 messages"},
		"custom store": {func(s *localtest.Stack) { s.Run(withStore) }, "set stack.UseConfiguredStore"},
		"too few": {func(s *localtest.Stack) {
			s.Send(consumertest.Message("k", 1))
			s.WaitForMessages(2)
		}, "saw 1 of 2 messages"},
	} {
		f := &fatalRecorder{TB: t}
		stack := localtest.New(f)
		stack.Timeout = 0
		var run sync.WaitGroup // Fatalf exits the calling goroutine.
		run.Go(func() { c.test(stack) })
		run.Wait()
		if !strings.Contains(f.why, c.want) {
			t.Errorf("%s: got failure %q, want it to contain %q", name, f.why, c.want)
		}
	}
}

func TestWaitSucceedsIfMessageWasAlreadyConsumed(t *testing.T) {
	t.Parallel()
	stack := localtest.New(t)
	program := *stack // The copy sends and consumes a message without the original stack knowing.
	program.Send(consumertest.Message("k", 1))
	program.Run(mailer(new(atomic.Int32)))
	stack.Timeout = 0
	stack.Wait()
}

func TestRunRedirectsProductionQueuesAndTable(t *testing.T) {
	t.Parallel()
	var mails atomic.Int32
	cfg := mailer(&mails)
	cfg.Source = sqs.Queue(productionQueue, sqs.Config{DeadLetterURL: productionQueue + "-dlq"})
	cfg.Store = dynamo.Table("production")
	stack := localtest.New(t)
	stack.Send(consumertest.Message("k", 1), consumertest.Message("", "no key"))
	stack.Run(cfg)
	if dead := len(stack.DeadLetters()); mails.Load() != 1 || dead != 1 {
		t.Errorf("got %d emails and %d dead letters, want one of each", mails.Load(), dead)
	}
}
