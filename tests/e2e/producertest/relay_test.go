package producertest_test

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

func TestRelayFindsUnsentMessagesWithoutScanning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, server := inProcess(t)
		down := db.client(t, func(context.Context, store.OutboxBatch) error { return io.EOF })
		server.Inject(awstest.DropResponse("TransactWriteItems").Once())
		for i := range 40 {
			wantErr(t, db.produce(down, dedupe.Key{Operation: key.Operation, ID: strconv.Itoa(i)}, payout, true), nil)
		}
		gone := dedupe.OutboxMessage{To: "gone", Operation: "payout", Key: key.ID, Body: []byte("secret")}
		wantErr(t, db.produce(down, key, gone, true), nil)
		wantErr(t, db.produce(down, dedupe.Key{Operation: "of-another-service", ID: "1"}, payout, true), nil)

		b := &broker{rejects: "gone"}
		relay := newRelay(t, db.client(t, b.send), time.Minute)
		go relay.Run(t.Context())
		synctest.Wait()
		db.want(t, b, 42, 0) // The relay skips new messages, which their producers may still be sending.

		server.ResetCalls()
		time.Sleep(5 * time.Minute)
		if n := server.CallCount("Scan"); n > 0 {
			t.Errorf("got %d scans, want none", n)
		}
		db.want(t, b, 42, 40)
		got := fmt.Sprint(relay.RunOnce(t.Context()))
		if !strings.Contains(got, key.Hash()) || strings.Contains(got, "secret") {
			t.Errorf("got the error %q, want the rejected key's hash and no payload", got)
		}
	})
}

func TestNewRelayListsEveryProblem(t *testing.T) {
	t.Parallel()
	client, err := dedupe.NewClient(dedupetest.NewMapStore(), dedupe.Config{})
	wantErr(t, err, nil)
	_, err = outbox.NewRelay(client)
	for _, want := range []string{"cannot list", "Sender", "no operation"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want it to mention %q", err, want)
		}
	}
}
