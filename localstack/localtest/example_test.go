package localtest_test

import (
	"context"
	"os"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/localtest"
)

// These examples are compiled but not run, because a Stack needs a running test, a server and a real clock.
// readme_test.go runs a version of the first one.

// Run starts a worker with your config and processes messages until the queue is empty.
func ExampleStack_Run() {
	_ = func(t *testing.T) { // func TestWorkerOnSQS(t *testing.T)
		cfg := consumer.Config{ // Use your program's config. Run redirects its queue and table.
			Operation: "welcome-mail",
			Handler:   consumer.Job(func(context.Context, struct{ To string }) error { return nil }),
			Recovery:  dedupe.AtLeastOnce(),
		}
		stack := localtest.New(t)
		stack.Send(consumertest.Message("user-1", `{"to": "ann@example.com"}`))
		stack.Run(cfg)
		for _, deadLetter := range stack.DeadLetters() {
			t.Errorf("got a dead letter with reason %s, want none", deadLetter.DeadLetterReason)
		}
	}
}

// To test your whole program, start it with the stack's environment, and wait until it has emptied the queue.
func ExampleStack_Wait() {
	_ = func(t *testing.T) { // func TestProgramOnSQS(t *testing.T)
		stack := localtest.New(t)
		env := append(os.Environ(), stack.Env...)
		startProgram(t, append(env, "QUEUE_URL="+stack.QueueURL, "TABLE="+stack.Table))

		stack.Send(consumertest.Message("user-1", `{"to": "ann@example.com"}`))
		stack.Wait()
		if dead := stack.DeadLetters(); len(dead) > 0 {
			t.Errorf("got %d dead letters, want none", len(dead))
		}
	}
}

// startProgram is a placeholder for your own function. Use exec.CommandContext with t.Context so that the program is
// killed when the test ends.
func startProgram(t *testing.T, env []string) {
	t.Helper()
	t.Log("starting ./worker with", len(env), "variables")
}
