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
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

func TestRelaySendsLeftoversWithoutAScan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, server := inProcess(t)
		down := db.ledger(t, func(context.Context, store.Dispatch) error { return io.EOF })
		server.Inject(awstest.DropAnswer("TransactWriteItems").Once())
		for i := range 40 {
			wantErr(t, db.produce(down, dedupe.Key{Operation: key.Operation, ID: strconv.Itoa(i)}, payout, true), nil)
		}
		gone := dedupe.Outgoing{To: "gone", Operation: "payout", Key: key.ID, Body: []byte("secret")}
		wantErr(t, db.produce(down, key, gone, true), nil)
		wantErr(t, db.produce(down, dedupe.Key{Operation: "of-another-service", ID: "1"}, payout, true), nil)

		b := &broker{refuses: "gone"}
		relay := newRelay(t, db.ledger(t, b.send), time.Minute)
		go relay.Run(t.Context())
		synctest.Wait()
		db.want(t, b, 42, 0) // The producers may still be sending.

		server.ResetCalls()
		time.Sleep(5 * time.Minute)
		if n := server.Count("Scan"); n > 0 {
			t.Errorf("got %d scans, want none", n)
		}
		db.want(t, b, 42, 40)
		got := fmt.Sprint(relay.Pass(t.Context()))
		if !strings.Contains(got, key.Hash()) || strings.Contains(got, "secret") {
			t.Errorf("got the error %q, want the refused key's hash and no payload", got)
		}
	})
}

func TestSilentDestinationDoesNotStarveTheRelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const stuck = 80
		db, _ := inProcess(t)
		down := db.ledger(t, func(context.Context, store.Dispatch) error { return io.EOF })
		leave := func(i int, o dedupe.Outgoing) {
			wantErr(t, db.produce(down, dedupe.Key{Operation: key.Operation, ID: strconv.Itoa(i)}, o, true), nil)
		}
		for i := range stuck {
			leave(i, dedupe.Outgoing{To: "silent", Operation: "payout", Key: strconv.Itoa(i)})
		}
		b, repaired := &broker{}, time.Now().Add(20*time.Minute)
		go newRelay(t, db.ledger(t, func(ctx context.Context, d store.Dispatch) error {
			if d.Messages[0].To == "silent" && time.Now().Before(repaired) {
				<-ctx.Done()
				return ctx.Err()
			}
			return b.send(ctx, d)
		}), 0).Run(t.Context())

		time.Sleep(7 * time.Minute)
		for i := 1; i <= 5; i++ {
			leave(stuck+i, payout)
			time.Sleep(2 * time.Minute)
			db.want(t, b, stuck+i, i)
		}
		time.Sleep(time.Until(repaired) + 2*time.Minute)
		db.want(t, b, stuck+5, stuck+5)
	})
}

func TestNewRelayListsEveryProblem(t *testing.T) {
	t.Parallel()
	l, err := dedupe.NewLedger(ledgertest.NewRegister(), dedupe.Config{})
	wantErr(t, err, nil)
	_, err = outbox.NewRelay(l)
	for _, want := range []string{"cannot list", "Sender", "no operation"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want it to mention %q", err, want)
		}
	}
}
