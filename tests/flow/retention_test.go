//go:build long && !race

package flow_test

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

var queues = flag.Uint64("queues", 20, "number of random queues to test")

// The test runs a worker and a plain receive loop on the same randomly configured queue with the same failures. With
// -v, it logs each message for which the plain loop has the better outcome.
func TestNoMessageExpiresOnARandomQueue(t *testing.T) {
	t.Parallel()
	basetest.SkipIfShort(t)
	for seed := range basetest.Seeds(t, *queues) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			q := newRandomQueue(seed)
			ours := q.simulate(t, q.startWorker)
			plain := q.simulate(t, func(w *harness) { w.startPlainLoop(1, w.callProvider) })
			for i, f := range q.failures {
				story := fmt.Sprintf("message %d (%s for %v) was %v with a worker and %v with a plain loop; queue: %v",
					i, f.kind, f.lasts, ours[i], plain[i], q)
				switch {
				case ours[i] == lost && q.canDeadLetterInTime():
					t.Error(story)
				case ours[i] != done && f.lasts == 0 && !q.fifo:
					t.Error("a healthy message was not processed:", story)
				case ours[i] == lost, ours[i] < plain[i]:
					t.Log(story)
				}
			}
		})
	}
}

func TestLambdaDeadLettersMessagesBeforeTheyExpire(t *testing.T) {
	t.Parallel()
	const title = "an outage that outlasts a one-hour retention period, Lambda"
	inCase(t, title, harnessConfig{retention: 3600, visibility: 180}, func(w *harness) {
		w.downUntil(never)
		w.add(3, payment, "away")
		w.invokeUntilEmpty(w.plainJob(), time.Hour)
		w.atLeast("dead letters out of 3", float64(w.deadLetters()), 3)
		w.atLeast("minutes of retries", w.now().Minutes(), 54)
	})
}

// Two failing records and a healthy one share a Kafka key. The first failing record is moved off the topic after 20
// minutes and the second after another 15, so the healthy record runs after 35 minutes.
func TestFailingRecordIsMovedHalfwayThroughTopicRetention(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		err        error
		retryTopic bool
		dead       int
	}{
		{"unknown outcomes", errTimeout, false, 2},
		{"an outage", errUnavailable, false, 2},
		{"an outage, with a retry topic", errUnavailable, true, 0},
	} {
		s := harnessConfig{kafka: true, retryTopic: c.retryTopic, retention: 40 * 60}
		inCase(t, "a Kafka key with a retention of 40 minutes, "+c.name, s, func(w *harness) {
			w.providerErr = func(j job) error { return map[string]error{"failing": c.err}[j.Kind] }
			for i, kind := range []string{"failing", "failing", "healthy"} {
				w.send(job{N: i, Group: "ann", Kind: kind})
			}
			w.start(1, consumer.Config{Recovery: dedupe.AtMostOnce()})
			if got := w.paidAt("healthy", 1, 40*time.Minute); got.Round(time.Minute) != 35*time.Minute {
				w.t.Errorf("the healthy record ran after %v, want 35 minutes", got)
			}
			if got := w.deadLetters(); got != c.dead {
				w.t.Errorf("got %v dead letters, want %v", got, c.dead)
			}
		})
	}
}

// A messageOutcome is the final outcome of a message. The values are ordered from worst to best.
type messageOutcome int

const (
	lost messageOutcome = iota // neither done nor dead-lettered
	deadLettered
	done
)

func (f messageOutcome) String() string { return [...]string{"lost", "dead-lettered", "done"}[f] }

// A randomQueue is a generated test case: a queue's settings, the worker's permissions and recovery, and one failure
// per message.
type randomQueue struct {
	harnessConfig

	denied   bool          // whether the worker's IAM role is denied all access to the dead-letter queue
	backlog  time.Duration // how old the messages are when the consumer starts
	recovery string
	failures []failure
}

// A failure describes which error a message fails with, and for how long after the message was sent.
type failure struct {
	kind  string
	lasts time.Duration
}

// newRandomQueue generates a test case from seed. Unless noted otherwise, the settings cover the ranges that AWS
// allows:
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SetQueueAttributes.html
func newRandomQueue(seed uint64) randomQueue {
	r := rand.New(rand.NewPCG(seed, 0))
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	logUniform := func(least, most int) int {
		return int(math.Round(float64(least) * math.Pow(float64(most)/float64(least), r.Float64())))
	}
	q := randomQueue{
		harnessConfig: harnessConfig{
			cheap: true, fifo: oneIn(3), noDeadLetterQueue: oneIn(5),
			maxReceives: logUniform(1, 1000), retention: logUniform(60, 2*3600),
		},
		denied:   oneIn(3),
		recovery: []string{"AtLeastOnce", "SameKey", "AtMostOnce"}[r.IntN(3)],
	}
	if q.noDeadLetterQueue { // No other worker starts on such a queue.
		q.recovery = "AtLeastOnce"
	}
	if oneIn(10) {
		q.retention = logUniform(2*3600, 14*secondsPerDay)
	}
	const maxTimeouts = 1000 // per retention period; capped because each costs three visibility extensions
	const minVisibility = 3  // Below this, a worker refuses to start unless the timeout is overridden.
	q.visibility = logUniform(max(q.retention/maxTimeouts, minVisibility), 12*3600)
	oldest := q.retention * 92 / 100 // No consumer can save a message that expires before its first delivery.
	if oneIn(3) {
		q.delay = r.IntN(min(900, oldest) + 1)
	}
	if oneIn(3) {
		q.backlog = seconds(r.IntN(oldest + 1))
	}
	kinds := []string{"error", "Unavailable", "RetryAfter", "Unavailable with RetryAfter"}
	for range 6 {
		lengths := []time.Duration{0, seconds(logUniform(1, q.retention)), seconds(r.IntN(q.retention)), never}
		q.failures = append(q.failures, failure{kinds[r.IntN(len(kinds))], lengths[r.IntN(len(lengths))]})
	}
	return q
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

func (q randomQueue) String() string {
	return fmt.Sprintf("retention=%d visibility=%d limit=%d delay=%d backlog=%.0f fifo=%t dlq=%t denied=%t recovery=%s",
		q.retention, q.visibility, q.maxReceives, q.delay, q.backlog.Seconds(), q.fifo, !q.noDeadLetterQueue, q.denied,
		q.recovery)
}

// canDeadLetterInTime reports whether a failing message can be dead-lettered before it expires. That requires a
// dead-letter queue. If the worker is denied access to it, only SQS can move the message, so maxReceives back-to-back
// deliveries must also fit into the last 5% of the retention period.
func (q randomQueue) canDeadLetterInTime() bool {
	const roundTrip = 10 * call // a receive, a denied send and a nack, including batching delays
	fits := time.Duration(q.maxReceives)*roundTrip < seconds(q.retention)/20
	return !q.noDeadLetterQueue && (!q.denied || fits)
}

// simulate runs the test case against the consumer launched by start and returns the outcome of each message. On a FIFO
// queue, each message group has three messages.
func (q randomQueue) simulate(t *testing.T, start func(*harness)) []messageOutcome {
	t.Helper()
	fates := make([]messageOutcome, len(q.failures))
	runHarness(t, q.harnessConfig, func(w *harness) {
		w.providerErr = func(j job) error { return q.failures[j.N].errAt(time.Since(j.Sent)) }
		for i := range q.failures {
			w.send(job{N: i, Group: fmt.Sprint(i / 3), Work: payment})
		}
		time.Sleep(q.backlog)
		start(w)
		for w.left() > 0 {
			time.Sleep(seconds(q.retention) / 100)
		}
		for _, m := range w.server.Messages(w.dead) {
			var j job
			must(0, json.Unmarshal([]byte(m.Body), &j))
			fates[j.N] = deadLettered
		}
		w.locked(func() {
			for _, r := range w.runs {
				fates[r.N] = done
			}
		})
	})
	return fates
}

func (f failure) errAt(age time.Duration) error {
	if age >= f.lasts {
		return nil
	}
	return map[string]error{
		"error":                       workertest.ErrUnclassified,
		"Unavailable":                 errUnavailable,
		"RetryAfter":                  dedupe.RetryAfter(workertest.ErrUnclassified, time.Hour),
		"Unavailable with RetryAfter": dedupe.RetryAfter(errUnavailable, time.Hour),
	}[f.kind]
}

func (q randomQueue) startWorker(w *harness) {
	if q.denied {
		w.inject(awstest.FailBefore("", 400, "AccessDeniedException"), func(c awstest.Call) bool {
			return bytes.Contains(c.Body, []byte(w.dead+`"`))
		})
	}
	var cfg consumer.Config
	switch q.recovery {
	case "AtLeastOnce":
		cfg = w.plainJob()
	case "AtMostOnce":
		cfg.Recovery = dedupe.AtMostOnce()
	}
	w.start(1, cfg)
}

// plainJob returns the configuration for a job that is safe to run more than once.
func (h *harness) plainJob() consumer.Config {
	send := func(ctx context.Context, j job) error {
		_, err := h.callProvider(ctx, "", j)
		return err
	}
	return consumer.Config{Handler: consumer.Job(send), Recovery: dedupe.AtLeastOnce()}
}

// Honoring a long RetryAfter until the end of the retention period would let the messages behind it expire.
func TestRetryAfterLeavesTimeForTheRestOfTheGroup(t *testing.T) {
	t.Parallel()
	s := harnessConfig{fifo: true, visibility: 60, retention: secondsPerDay}
	inCase(t, "400 jobs behind one that keeps asking for 90 minutes", s, func(w *harness) {
		w.providerErr = func(j job) error {
			if j.N > 0 {
				return nil
			}
			return dedupe.RetryAfter(dedupe.RetryWithNewKey(workertest.ErrUnclassified), 90*time.Minute)
		}
		for i := range 401 {
			w.send(job{N: i, Group: "ann", Work: 30 * time.Second})
		}
		w.start(1, consumer.Config{})
		time.Sleep(25 * time.Hour)
		w.locked(func() { w.atMost("expired messages", float64(401-len(w.runs)-w.deadLetters()), 0) })
	})
}
