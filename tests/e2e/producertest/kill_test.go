//go:build integration

package producertest_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/internal/killpoint"
)

// envAddress is the environment variable that passes the database address to a child process. When it is set, the test
// acts as the producer to be killed.
const envAddress = "PRODUCERTEST_ADDRESS"

func killIfAt(p killpoint.Point) {
	killer, _ := killpoint.FromEnv()
	killer.KillIfAt(p)
}

func TestOutboxSurvivesKilledProducerOnDynamoDB(t *testing.T) {
	t.Parallel()
	survivesKills(t, func() string {
		server := httptest.NewServer(awstest.New())
		t.Cleanup(server.Close)
		return server.URL
	}, func(t *testing.T, address string) database { return onDynamo(t, address, &http.Client{}) })
}

// survivesKills kills two producers in a row at each kill point; the second retries the work and runs a relay. It then
// checks that the message is delivered if and only if the transaction committed.
func survivesKills(
	t *testing.T, create func() string, open func(*testing.T, string) database, more ...killpoint.Point,
) {
	if address := os.Getenv(envAddress); address != "" {
		runChildProducer(t, open(t, address))
		return
	}
	for _, point := range append(more, killpoint.BeforeOutboxSend, killpoint.AfterOutboxSend) {
		address, b := create(), &broker{}
		sent := kill(t, address, point) + kill(t, address, point)
		db := open(t, address)
		for range 2 {
			wantErr(t, newRelay(t, db.client(t, b.send), 1).RunOnce(t.Context()), nil)
		}
		committed, want := 1, ""
		if point == killpoint.BeforeCompletion {
			committed = 0
		}
		db.want(t, b, committed, committed)
		if point == killpoint.AfterOutboxSend {
			want = strings.Repeat(describe(b.got[0]), 2)
		}
		if sent != want {
			t.Errorf("%v: the killed processes sent %q, want %q", point, sent, want)
		}
	}
}

func describe(o dedupe.OutboxMessage) string { return fmt.Sprintln(o.To, o.ID, o.Key, string(o.Body)) }

func runChildProducer(t *testing.T, db database) {
	client := db.client(t, func(_ context.Context, batch store.OutboxBatch) error {
		killIfAt(killpoint.BeforeOutboxSend)
		fmt.Fprint(os.Stdout, describe(batch.Messages[0]))
		killIfAt(killpoint.AfterOutboxSend)
		return nil
	})
	wantErr(t, db.produce(client, key, payout, true), outbox.ErrDuplicate) // The first process dies in produce.
	wantErr(t, newRelay(t, client, 1).RunOnce(t.Context()), nil)
}

// kill runs a producer in a child process that is killed at point, and returns the messages that it sent.
func kill(t *testing.T, address string, point killpoint.Point) string {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), envAddress+"="+address, killpoint.Env+"="+point.String())
	out, err := cmd.Output()
	if cmd.ProcessState == nil || cmd.ProcessState.Exited() {
		t.Fatalf("%v: got %v, want a killed process\n%s", point, err, out)
	}
	return string(out)
}
