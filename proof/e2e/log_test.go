package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func TestAWorkerSumsUpEachMinute(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		var log page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.Config.Backoff, ledgertest.Tuning(&r.Config.Ledger).PendingBackoff = time.Hour, time.Hour
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			return "done", map[string]error{"lost": dedupe.Unknown(errPlain), "fails": errPlain}[op.Key().ID]
		}
		for _, key := range []string{"a", "b", "c", "a", "a", "lost", "fails", "no key"} {
			r.cloud.keyed(key, `{}`)
		}
		r.Work(150 * time.Second)
		for _, want := range []string{
			`store="DynamoDB table `,
			"completed the first operation since the start",
			"completed=3 declined=0 duplicates=2 unknown=1 returned=1 dead_lettered=1",
			"deliveries in the last minute", // The second minute is idle.
		} {
			if n := strings.Count(log.String(), want); n != 1 {
				t.Errorf("got %q %d times, want once:\n%s", want, n, &log)
			}
		}
	})
}

func TestUSR23_SourceInheritsTheLoggerUnlessItHasOne(t *testing.T) {
	for _, hasOwn := range []bool{false, true} {
		inCloud(t, func(t *testing.T, r *rig) {
			var shared, own page
			r.Config.Logger = slog.New(slog.NewTextHandler(&shared, nil))
			loud, quiet := &shared, &own
			if hasOwn {
				r.cloud.access.Logger = slog.New(slog.NewTextHandler(&own, nil))
				loud, quiet = quiet, loud
			}
			r.cloud.maxReceives(5)
			source, err := adapter.New(r.cloud.sqs, r.cloud.queue, r.cloud.access)
			if err != nil {
				t.Fatal(err)
			}
			r.Source, r.cloud = source, nil
			r.Work(time.Second)
			const warning = "max_receive_count=5"
			if strings.Count(loud.String(), warning) != 1 || strings.Contains(quiet.String(), warning) {
				t.Errorf("own logger %v: got %q and %q, want one warning in the first", hasOwn, loud, quiet)
			}
		})
	}
}

// OPS-08 over the real queue and table: whatever fails of them, nothing that is written for people, nor a dead letter's
// own attributes, quotes a key or a payload.
func TestOPS08_NothingSecretLeaksOutOfTheCloud(t *testing.T) {
	basetest.SkipIfShort(t)
	inCloud(t, func(t *testing.T, r *rig) {
		var out page
		logger := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
		r.Config.Logger = logger
		r.cloud.access.Logger, r.Config.Ledger.Logger, r.Config.Ledger.KeyCharacters = logger, logger, "@."
		b, d := newBank(), workertest.NewDice(1)
		r.Config.Recovery = reconcile.Void(maxLatency, reconcile.Step(charge, b.finder(true)))
		r.Config.PendingBound = time.Hour
		r.Config.Reconciling.Observe = func(_ context.Context, e reconcile.Event) {
			fmt.Fprintf(&out, "reconciler %+v %#v\n", e, e)
		}
		r.Config.Observe = func(_ context.Context, e consumer.Event) { fmt.Fprintf(&out, "event %+v %#v\n", e, e) }
		r.Config.Ledger.Observe = func(_ context.Context, o dedupe.Observation) {
			fmt.Fprintf(&out, "observation %+v %#v\n", o, o)
		}
		r.Config.Ledger.Sender = outbox.SendFunc(func(context.Context, store.Dispatch) error {
			if d.Roll(0.5) {
				return workertest.ErrBroken
			}
			return nil
		})
		r.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			switch {
			case r.Ran(op.Key().ID) == 1 && op.Key().ID == workertest.SecretKey+"0":
				panic(workertest.Secret + workertest.SecretKey)
			case d.Roll(0.2):
				return "", dedupe.Permanent(errPlain)
			}
			if err := outbox.Send(ctx, op, dedupe.Outgoing{To: "q", Body: []byte(workertest.Secret)}); err != nil {
				return "", err
			}
			_, err := b.pay(ctx, op, o)
			return workertest.SecretCard, err
		}
		w := r.Start()
		elapse(time.Second)
		for _, op := range []string{
			"PutItem", "GetItem", "Query", "Scan", "SendMessage", "ReceiveMessage",
			"DeleteMessageBatch", "ChangeMessageVisibilityBatch",
		} {
			for _, f := range []awstest.Fault{
				awstest.FailBefore(op, 400, "ValidationException"), awstest.DropAnswer(op), awstest.Throttle(op),
			} {
				f.Match = func(c awstest.Call) bool { // dead letters fail too, but not this test's own messages
					return (op != "SendMessage" || strings.Contains(string(c.Body), "Claimonce-Reason")) &&
						d.Roll(0.15)
				}
				r.cloud.server.Inject(f)
			}
		}
		for i := range 40 {
			// Some are other requests.
			r.cloud.keyed(fmt.Sprint(workertest.SecretKey, i/2),
				strings.Replace(workertest.Secret, "1", fmt.Sprint(1+i%20/15), 1))
			elapse(time.Minute)
		}
		elapse(3 * time.Hour)
		fmt.Fprintf(&out, "health %+v %+v\n", w.Health(), w.Counts())
		w.Stop()
		for _, m := range r.cloud.letters() {
			for name, v := range m.Attributes {
				if name == "Claimonce-Identity" { // It names the record, so its member "key" may repeat the key.
					v = strings.Replace(v, `"key":"`+m.Attributes[queue.DefaultKeyAttribute]+`"`, "", 1)
				}
				if name != queue.DefaultKeyAttribute {
					fmt.Fprintf(&out, "dead letter %s %s\n", name, v)
				}
			}
		}
		if len(r.cloud.letters()) == 0 || !strings.Contains(out.String(), "ValidationException") ||
			!strings.Contains(out.String(), "handler panicked") {
			t.Error("nothing went wrong: this test is of nothing")
		}
		for _, s := range []string{workertest.SecretKey, "jane", workertest.SecretCard} {
			if i := strings.Index(out.String(), s); i >= 0 {
				t.Errorf("%q is in: …%s…", s, out.String()[max(0, i-300):min(len(out.String()), i+100)])
			}
		}
	})
}
