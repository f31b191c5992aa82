package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

var errSMTP = errors.New("smtp: 535 bad password")

// logged gives the rig a logger.
func (r *rig) logged() *page {
	log := &page{}
	r.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
	return log
}

func wantLines(t *testing.T, log *page, pattern string, want int) {
	t.Helper()
	if got := len(regexp.MustCompile(pattern).FindAllString(log.String(), -1)); got != want {
		t.Errorf("got %d lines with %s, want %d:\n%s", got, pattern, want, log)
	}
}

// It is not parallel, because it replaces the default logger.
func TestWithTheDefaultsEachFailedAttemptIsInTheLog(t *testing.T) {
	log := &page{}
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(log, nil)))
	inBubble(t, func(t *testing.T, r *rig) {
		c, err := consumer.New(consumer.Config{
			Operation: "mail", Source: r.Queue, Store: r.Store, Recovery: dedupe.AtLeastOnce(),
			Handler: consumer.Job(func(context.Context, order) error { return errSMTP }),
			Ledger:  dedupe.Config{KeyCharacters: "@"},
		})
		if err != nil {
			t.Fatal(err)
		}
		r.Queue.Send(message(secretKey, workertest.Secret))
		r.Queue.Entries[0].Message.ID = "m"
		w := workertest.StartWorker(t, c)
		elapse(4 * time.Hour)
		w.Stop()
	})
	const failed, ids = `WARN msg="handler failed" operation=mail err="smtp: 535 bad password" `,
		` key_hash=\w+ message_id=m\b`
	wantLines(t, log, failed+`attempt=\d+ next=retry in=\S+s`+ids, 24)
	wantLines(t, log, failed+`attempt=25 next="dead letter"`+ids, 1)
	wantLines(t, log, `WARN msg="dead letter" .*reason=attempts_exhausted err="smtp: 535 bad password".*`+ids, 1)
	wantLines(t, log, `WARN|ERROR`, 26)
	wantLines(t, log, `provider|pay|returned=0 dead_lettered=0|=""|`+secretKey+"|"+secretCard, 0)
}

func TestAttemptsOfAHeldMessageAreInTheLog(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		r.Handle = workertest.Fails(dedupe.Unavailable(errSMTP))
		r.Queue.Send(message("k", `{}`))
		r.Work(time.Minute)
		runs := max(r.Ran("k"), 2) // A single run would prove nothing.
		wantLines(t, log, `err="smtp: 535 bad password" attempt=1 next="retry when the outage ends"`, runs)
	})
}

func TestCaughtDeclinesAreInTheLog(t *testing.T) {
	for hide, want := range map[bool]string{false: ledgertest.DeclineReason, true: "hidden by HideErrors"} {
		inBubble(t, func(t *testing.T, r *rig) {
			log := r.logged()
			r.Config.Ledger.HideErrors = hide
			r.Queue.Send(message("a", `{}`), message("b", `{}`))
			handle := func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
				value, err := ledgertest.CatchDecline(ctx, op)
				if op.Attempt() == 1 { // The second attempt replays the decline.
					return "", dedupe.NotCommitted(errPlain)
				}
				return value, err
			}
			r.runFor(2*time.Minute, consumer.JSON(handle))
			wantLines(t, log, `WARN msg="step declined".* operation=\w+ .*step=pay err="`+want+`"`, 2)
			wantLines(t, log, `completed=0 declined=2 .* declined_steps=2`, 1)
			wantLines(t, log, `completed the first`, 0)
		})
	}
}

func TestHideErrorsCoversATerminatedJob(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		r.Config.Ledger.HideErrors = true
		r.Queue.Send(message("k", `{}`))
		r.runFor(time.Hour, job(new([]order), errPlain, dedupe.Permanent(errSMTP)))
		wantLines(t, log, deadletter.Terminated, 1)
		wantLines(t, log, "smtp", 0)
	})
}

// The duplicate's dead letter quotes the record, which holds the handler's error.
func TestHideErrorsKeepsAHandlersErrorOutOfTheLog(t *testing.T) {
	for hide, want := range map[bool]string{false: errSMTP.Error(), true: "hidden by HideErrors"} {
		inBubble(t, func(t *testing.T, r *rig) {
			log := r.logged()
			r.Config.Ledger.HideErrors, r.Handle = hide, workertest.Fails(dedupe.Permanent(errSMTP))
			r.Queue.Send(message("k", `{}`))
			r.Work(time.Minute)
			r.Queue.Send(message("k", `{}`))
			r.Work(time.Minute)
			wantLines(t, log, `err="`+want+`"`, 3)
			if strings.Contains(log.String(), "smtp") == hide {
				t.Errorf("HideErrors is %v, and the log is:\n%s", hide, log)
			}
		})
	}
}

// The worker, the engine and the reconciler each log something about an unknown outcome.
func TestEachLineWithAHashHasTheRawKeyOnlyWithLogRawKeys(t *testing.T) {
	t.Parallel()
	for _, raw := range []bool{false, true} {
		inBubble(t, func(t *testing.T, r *rig) {
			log := r.logged()
			r.Config.Ledger.LogRawKeys = raw
			r.Config.PendingBound = time.Hour
			r.Config.Recovery = reconcile.LookUp(time.Minute, reconcile.Step("pay",
				func(context.Context, reconcile.Question) (string, bool, error) { return "", false, errPlain }))
			r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
				return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "", errSMTP })
			}
			r.Config.Tenant = consumer.FixedTenant("acme")
			r.Queue.Send(message("order-17", `{}`))
			r.Queue.Entries[0].Message.ID = "m" // The rig makes the id from the key.
			r.Work(3 * time.Hour)
			wantLines(t, log, `msg="handler failed".*535 bad password.* key_hash=`, 1)
			wantLines(t, log, `msg="outcome unknown:.* key_hash=`, 1)
			wantLines(t, log, `msg="dead letter".* key_hash=`, 1)
			wantLines(t, log, `key_hash=.* reconcile_attempts=2\b`, 1)
			if raw {
				wantLines(t, log, `tenant=acme key_hash=\w+ key=order-17\b`, strings.Count(log.String(), "key_hash="))
			} else {
				wantLines(t, log, "order-17", 0)
			}
		})
	}
}

func TestDecodersErrorStaysOutOfTheLog(t *testing.T) {
	quote := errors.New("cannot parse " + secretCard)
	for _, err := range []error{quote, dedupe.RetryAfter(quote, 0)} {
		inBubble(t, func(t *testing.T, r *rig) {
			log := r.logged()
			r.Config.Ledger.Observe = func(ctx context.Context, o dedupe.Observation) {
				r.Config.Logger.InfoContext(ctx, "observed", "o", o)
			}
			r.Queue.Send(message("k", "x"))
			w := r.startFetching(func() error { return err })
			elapse(time.Hour)
			w.Stop()
			wantLines(t, log, `msg="dead letter".* err=".*decode`, 1)
			wantLines(t, log, secretCard, 0)
		})
	}
}

type picky struct{ store.Sender }

func (picky) Describe() store.SenderTraits { return store.SenderTraits{} }

func (picky) Check(d store.Dispatch) error {
	return errors.New("refused " + string(d.Messages[0].Body))
}

func TestSendersRefusalStaysOutOfTheLog(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		r.Config.Ledger.Sender = picky{}
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			return "", outbox.Send(ctx, op, dedupe.Outgoing{To: "q", Body: []byte(secretCard)})
		}
		r.Queue.Send(message("k", `{}`))
		r.Work(time.Hour)
		wantLines(t, log, `msg="dead letter".*the Sender failed`, 1)
		wantLines(t, log, secretCard, 0)
	})
}

func TestMalformedBodyIsExplainedButNotQuoted(t *testing.T) {
	quoting := consumer.KeyFunc(func(m *queue.Message) (string, bool, error) {
		return "", false, errors.New(string(m.Body))
	})
	for want, key := range map[string]consumer.Key{"the field amount": {}, "cannot be decoded": quoting} {
		inBubble(t, func(t *testing.T, r *rig) {
			log := r.logged()
			r.Config.Key = key
			r.Queue.Send(message("k", `{"amount":"`+secretCard+`"}`))
			r.Work(time.Second)
			wantLines(t, log, `msg="dead letter".*`+want, 1)
			wantLines(t, log, secretCard, 0)
		})
	}
}

func TestLogShowsThePauseThatTheProviderAskedFor(t *testing.T) {
	t.Parallel()
	for pause, want := range map[time.Duration]int{0: 0, 2 * time.Minute: 1} {
		inBubble(t, func(t *testing.T, r *rig) {
			log := r.logged()
			r.Handle = workertest.Fails(dedupe.RetryAfter(dedupe.Unavailable(errSMTP), pause))
			r.Queue.Send(message("k", `{}`))
			r.Work(time.Minute)
			wantLines(t, log, `retry_after`, want)
			wantLines(t, log, `msg="handler failed" .* retry_after=2m0s `, want)
		})
	}
}

func TestLogGivesTheAdviceForADeadLetterOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		for _, body := range []string{`{"amount":1}`, `{"amount":2}`} {
			r.Queue.Send(message("k", body))
			r.Work(time.Second)
		}
		wantLines(t, log, `err="the key was used for another request" redrive="the first request may`, 1)
		wantLines(t, log, `the first request may`, 1)
	})
}

// secretly is an abandoned record of the secret request.
func (r *rig) secretly(mode store.Mode, attempt int) store.Record {
	rec := r.abandoned(secretKey, mode, attempt)
	req, err := ledgertest.Engine(r.Consumer().Ledger()).Request(rec.Key, []byte(workertest.Secret))
	if err != nil {
		r.T.Fatal(err)
	}
	rec.Fingerprint = req.Digest
	return rec
}

// OPS-08: neither the raw key nor the payload reaches a log line, an event, an error or a dead letter's attributes,
// whatever goes wrong.
func TestOPS08_NothingSecretLeaksOut(t *testing.T) {
	for _, c := range []struct {
		name  string
		fault func(*rig) // before the worker starts
	}{
		{"no fault", func(*rig) {}},
		{"store error", func(r *rig) {
			r.Store.Fail(errBroken)
			time.AfterFunc(time.Minute, func() { r.Store.Fail(nil) })
		}},
		{"newer schema", func(r *rig) {
			rec := r.abandoned(secretKey, store.Rerun, 1)
			rec.Schema++
			r.Store.Put(rec)
		}},
		{"mismatch", func(r *rig) {
			rec := r.abandoned(secretKey, store.Rerun, 1)
			rec.Fingerprint = strings.Repeat("x", 20)
			r.Store.Put(rec)
		}},
		{"exhausted", func(r *rig) {
			r.Store.Put(r.secretly(store.Rerun, 9))
		}},
		{"abandoned", func(r *rig) { r.Store.Put(r.secretly(store.NoRerun, 1)) }},
		{"lease lost", func(r *rig) {
			r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				rec := r.Store.Record(keyOf(secretKey))
				rec.Lease.Owner, rec.Revision = "another", "r9"
				r.Store.Put(rec)
				<-ctx.Done()
				return "", ctx.Err()
			}
		}},
		{"panic", func(r *rig) {
			r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
				panic(workertest.Secret + secretKey)
			}
		}},
		{"completion fails", func(r *rig) {
			r.Store.Script(func(call, _ string, _ store.Record) error {
				if call == "swap completed" {
					return errBroken
				}
				return nil
			}, nil)
		}},
		{"dead letter fails", func(r *rig) {
			r.Store.Put(r.secretly(store.Rerun, 9))
			r.Queue.Faults.DeadLetter = func(*queue.Message) error { return errBroken }
		}},
		{"extend, ack and nack fail", func(r *rig) {
			r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				if r.Ran(secretKey) == 1 {
					return "", errPlain
				}
				return secretCard, wait(ctx, time.Minute)
			}
			fail := func(*queue.Message) error { return errBroken }
			r.Queue.Faults.Extend, r.Queue.Faults.Ack, r.Queue.Faults.Nack = fail, fail, fail
		}},
		{"malformed key", func(r *rig) { r.Config.Ledger.KeyCharacters = "" }},
		{"malformed body", func(r *rig) { r.Queue.Entries[0].Message.Body = []byte(`{"amount":"` + secretCard + `"`) }},
		{"wrong type", func(r *rig) { r.Queue.Entries[0].Message.Body = []byte(`{"amount":"` + secretCard + `"}`) }},
		{
			"number that is no int",
			func(r *rig) { r.Queue.Entries[0].Message.Body = []byte(`{"amount":` + secretCard + `9999999999}`) },
		},
		{"malformed time", func(r *rig) { created(secretCard)(&r.Queue.Entries[0].Message) }},
		{"key twice", func(r *rig) {
			m := &r.Queue.Entries[0].Message
			m.Attributes = append(m.Attributes, attr("idempotency-key", secretCard))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var out page
				r.Config.Logger = slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
				r.Config.Ledger.KeyCharacters = "@."
				r.Config.Observe = func(_ context.Context, e consumer.Event) {
					fmt.Fprintf(&out, "event %+v %#v\n", e, e)
				}
				r.Config.Ledger.Observe = func(_ context.Context, o dedupe.Observation) {
					fmt.Fprintf(&out, "observation %+v %#v\n", o, o)
				}
				m := message(secretKey, workertest.Secret)
				m.ID = "m"
				r.Queue.Send(m)
				c.fault(r)
				w := r.Start()
				elapse(5 * time.Minute)
				fmt.Fprintf(&out, "health %+v\n", w.Health())
				w.Stop()
				for _, d := range r.Queue.Letters() {
					// The letter holds the whole message, so its identity may name the key.
					d.Identity = strings.Replace(d.Identity, `"key":"`+secretKey+`"`, "", 1)
					fmt.Fprintf(&out, "dead letter %+v\n", d.Disposal)
				}
				if len(r.Told("m")) == 0 && c.name != "store error" {
					t.Error("nothing became of the message")
				}
				for _, s := range []string{secretKey, "jane", secretCard} {
					if i := strings.Index(out.String(), s); i >= 0 {
						t.Errorf("%q is in: …%s…", s, out.String()[max(0, i-200):min(len(out.String()), i+100)])
					}
				}
			})
		})
	}
}

// What is said of a message always names its key by the hash that people can search for.
func TestEventsNameTheKeyByItsHash(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.Handle = workertest.Fails(dedupe.Permanent(errors.New("declined")))
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Second)
		if want := "key_hash=" + keyOf("k").Hash(); !strings.Contains(log.String(), want) {
			t.Errorf("the log does not say %s: %s", want, log.String())
		}
	})
}
