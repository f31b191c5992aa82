package main

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/dedupe"
)

var errDown = errors.New("the provider is down")

// Dropping commits simulates a crash, which loses the last few seconds of offset commits.
func TestDuplicatesAndLostCommitsDoNotResendEmail(t *testing.T) {
	onKafka(t, func(h *harness) {
		var losing atomic.Bool
		losing.Store(true)
		h.rejectWhile(kmsg.OffsetCommit, losing.Load)
		h.produce(0, "a", "b", "a")
		h.work(time.Minute)
		h.wantCommitted(0, 0)

		losing.Store(false)
		h.work(time.Minute)
		h.wantSent("a", "b")
		h.wantCommitted(0, 3)
		h.wantDeadLetters(0)
	})
}

func TestOneTransientErrorStallsThePartitionForASecond(t *testing.T) {
	onKafka(t, func(h *harness) {
		var calls []time.Time
		h.provider = func(email) error {
			calls = append(calls, time.Now())
			if len(calls) == 1 {
				return errDown
			}
			return nil
		}
		h.produce(0, "a", "b")
		h.work(time.Minute)
		h.wantSent("a", "b")
		if len(calls) != 3 || calls[2].Sub(calls[0]) > time.Second {
			h.t.Errorf("got calls at %v, want three within a second", calls)
		}
	})
}

func TestShutdownDoesNotCommitPastAnUnfinishedRecord(t *testing.T) {
	onKafka(t, func(h *harness) {
		h.provider = func(e email) error { return map[string]error{"b": errDown}[e.ID] }
		h.produce(0, "a", "b", "c")
		h.work(time.Minute)
		h.wantSent("a")
		h.wantCommitted(0, 1)

		h.provider = func(email) error { return nil }
		h.work(time.Minute)
		h.wantSent("a", "b", "c")
		h.wantCommitted(0, 3)
	})
}

func TestUnprocessableRecordsAreDeadLettered(t *testing.T) {
	onKafka(t, func(h *harness) {
		h.provider = func(e email) error {
			return map[string]error{"bounces": dedupe.Permanent(errors.New("no such address")), "fails": errDown}[e.ID]
		}
		h.produceValue(0, "no JSON")
		h.produce(0, "", "bounces", "fails", "a")
		h.work(10 * time.Minute)
		h.wantSent("a")
		h.wantDeadLetters(4)
		h.wantCommitted(0, 5)

		h.provider = func(email) error { return nil }
		h.produce(0, "fails", "bounces") // After a redrive, only the email that exhausted its attempts is retried.
		h.work(time.Minute)
		h.wantSent("a", "fails")
		h.wantDeadLetters(1)
	})
}

func TestOffsetIsCommittedOnlyAfterDeadLetterIsProduced(t *testing.T) {
	onKafka(t, func(h *harness) {
		h.produceValue(0, "no JSON")
		h.produce(0, "a")
		back := time.Now().Add(90 * time.Second)
		h.rejectWhile(kmsg.Produce, func() bool { return time.Now().Before(back) })
		h.work(time.Minute)
		h.wantSent()
		h.wantCommitted(0, 0)

		h.work(time.Minute)
		h.wantSent("a")
		h.wantDeadLetters(1)
		h.wantCommitted(0, 2)
	})
}

func TestNewOwnerResumesSoonAfterPreviousOwnerFinishes(t *testing.T) {
	onKafka(t, func(h *harness) {
		h.provider = func(email) error {
			time.Sleep(2 * time.Second)
			return nil
		}
		m, start := h.mailer(), time.Now()
		var owners sync.WaitGroup
		for range 2 {
			owners.Go(func() { _ = m.handle(h.t.Context(), "emails/0/0", []byte(`{"id":"a"}`), nil) })
		}
		owners.Wait()
		h.wantSent("a")
		if took := time.Since(start); took > 5*time.Second {
			h.t.Errorf("stalled for %v, want at most 5s", took)
		}
	})
}

// Consumer group members join and leave while emails are being sent.
func TestRebalancesKeepOrderAndSendEachEmailOnce(t *testing.T) {
	onKafka(t, func(h *harness) {
		h.provider = func(email) error {
			time.Sleep(15 * time.Second)
			return nil
		}
		partitions := [][]string{{"a1", "a2", "a3", "a4", "a5", "a6"}, {"b1", "b2", "b3", "b4", "b5", "b6"}}
		h.produce(0, partitions[0]...)
		h.produce(1, partitions[1]...)
		var members sync.WaitGroup
		for _, lifetime := range []time.Duration{50 * time.Second, 20 * time.Minute, time.Minute} {
			members.Go(func() { h.work(lifetime) })
			time.Sleep(20 * time.Second)
		}
		members.Wait()

		for i, want := range partitions {
			got := slices.DeleteFunc(slices.Clone(h.sent), func(id string) bool { return !slices.Contains(want, id) })
			if !slices.Equal(got, want) {
				h.t.Errorf("sent emails %q, want %q", got, want)
			}
			h.wantCommitted(int32(i), 6)
		}
	})
}
