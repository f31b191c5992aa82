package kafka_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// Records that can never be processed are dead-lettered, and the committed offset advances past them.
// Reported elsewhere: an undecodable record blocked its partition forever.
// https://github.com/spring-projects/spring-kafka/issues/1287
func TestUnprocessableRecordsAreDeadLettered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.handle = func(_ context.Context, _ *dedupe.Operation, m *queue.Message) error {
			if string(m.Body) == "do bad" {
				return dedupe.Permanent(errors.New("no such thing"))
			}
			return nil
		}
		x.cfg.Recovery = dedupe.AtMostOnce()
		x.start()
		none, empty := job("c", "none", 0), job("c", "empty", 0)
		null, twice, differs := job("c", "null", 0), job("c", "twice", 0), job("c", "differs", 0)
		none.Headers = nil
		empty.Headers[0].Value = []byte{}
		null.Headers[0].Value = nil
		twice.Headers = append(twice.Headers, twice.Headers[0])
		differs.Headers = append(differs.Headers, kgo.RecordHeader{Key: keyHeader, Value: []byte("other")})
		x.produce(job("c", "first", 0), job("c", "bad", 0), none, empty, null, twice, differs, job("c", "last", 0))
		x.await("all records are committed", time.Minute, func() bool { return x.committed()[0] == 8 })
		x.wantRanOnce(3) // the jobs "first", "twice" and "last"
		want := map[string]string{
			"jobs/0/1": deadletter.Failed, "jobs/0/2": deadletter.MissingKey, "jobs/0/3": deadletter.MissingKey,
			"jobs/0/4": deadletter.MissingKey, "jobs/0/6": deadletter.MalformedKey,
		}
		got := map[string]string{}
		for _, r := range x.dead() {
			got[header(r, deadletter.AttributeSource)] = header(r, deadletter.AttributeReason)
		}
		for at, reason := range want {
			if got[at] != reason {
				t.Errorf("%s is dead-lettered as %q, want %q", at, got[at], reason)
			}
		}
		if len(got) != len(want) {
			t.Errorf("got %d dead letters, want %d: %v", len(got), len(want), got)
		}
	})
}

// While writes to the dead-letter topic fail, the offset is not committed, so the record is not lost. Records with
// other keys are still processed.
// Reported elsewhere: the offset was committed although the dead letter failed.
// https://github.com/PostHog/posthog/pull/95200
func TestFailedDeadLetterWriteDoesNotCommitOffset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		w := x.start()
		fault := x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Produce}, Topic: "dead", Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		bad := job("b", "bad", 0)
		bad.Headers = nil
		x.produce(bad, job("c", "good", 0))
		x.await("the other key is done", time.Minute, func() bool { return x.ran()["good"] == 1 })
		time.Sleep(30 * time.Second)
		if got := x.committed()[0]; got != 0 {
			t.Errorf("offset %d was committed even though the dead letter was not written", got)
		}
		if h := w.worker.Health(); h.SettleFailures == 0 {
			t.Errorf("the worker's health does not report the settle failure: %+v", h)
		}
		fault.Remove()
		x.await("the dead letter is written", time.Hour, func() bool { return x.committed()[0] == 2 })
		if dead := x.dead(); len(dead) != 1 || string(dead[0].Value) != "do bad" {
			t.Errorf("got dead letters %v, want only the bad record", dead)
		}
	})
}

func TestLargestRecordBecomesAStub(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.sendBatch([]*kgo.Record{{Key: []byte("k"), Value: basetest.IncompressibleBytes(1_048_400)}},
			kgo.ProducerBatchCompression(kgo.NoCompression()))
		x.start()
		x.await("the offset advances", time.Minute, func() bool { return x.committed()[0] == 1 })
		r := x.dead()[0]
		if r.Value != nil || string(r.Key) != "k" || header(r, deadletter.AttributeStub) != "1048400" {
			t.Errorf("got %d bytes with key %q and %q, want a stub", len(r.Value), r.Key, r.Headers)
		}
	})
}

func TestOversizedRecordsAreDeadLetteredAsStubs(t *testing.T) {
	t.Parallel()
	large := basetest.IncompressibleBytes(10_000)
	position := append([]byte("jobs/"), large...) // A source header for another topic would not be copied.
	for name, r := range map[string]*kgo.Record{
		"value":         {Value: large},
		"zeros":         {Value: make([]byte, 200_000)},
		"key":           {Key: large},
		"header":        {Headers: []kgo.RecordHeader{{Key: keyHeader, Value: large}}},
		"header name":   {Headers: []kgo.RecordHeader{{Key: string(large)}}},
		"many headers":  {Headers: slices.Repeat([]kgo.RecordHeader{{Key: "some-name"}}, 10_000)},
		"forged source": {Headers: []kgo.RecordHeader{{Key: deadletter.AttributeSource, Value: position}}},
		"forged stub":   {Headers: []kgo.RecordHeader{{Key: deadletter.AttributeStub, Value: large}}},
		"forged time":   {Headers: []kgo.RecordHeader{{Key: deadletter.AttributeSentAt, Value: large}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				if err := x.CreateTopic("small", 1, map[string]string{"max.message.bytes": "2000"}); err != nil {
					t.Fatal(err)
				}
				x.kafka.DeadLetter = "small"
				x.produce(r, &kgo.Record{Value: []byte("fits")}, job("c", "good", 0))
				x.start()
				x.await("the offset advances", time.Minute, func() bool { return x.committed()[0] == 3 })
				x.wantRanOnce(1)
				dead := map[string]*kgo.Record{}
				for _, r := range x.dead() {
					dead[header(r, deadletter.AttributeSource)] = r
				}
				stub, whole := dead["jobs/0/0"], dead["jobs/0/1"]
				if stub == nil || whole == nil || header(stub, deadletter.AttributeStub) == "" ||
					string(whole.Value) != "fits" {
					t.Errorf("got %v and %v, want a stub and a complete copy", stub, whole)
				}
			})
		})
	}
}

// A stub that is redriven and dead-lettered again must not turn into a valid record with an empty value.
func TestCopyOfARejectedRecordIsRejected(t *testing.T) {
	t.Parallel()
	for _, name := range []string{deadletter.AttributeStub, deadletter.AttributeSentAt} {
		r := &kgo.Record{Timestamp: time.Unix(1, 0), Headers: []kgo.RecordHeader{{Key: name, Value: []byte("10000")}}}
		for pass := range 3 {
			r = kafka.CopyOf(r, "g", "dead")
			if _, _, _, fault := kafka.ReadBack(r); fault == nil || len(r.Headers) > 4 {
				t.Errorf("pass %d: got %q and fault %v, want it rejected for %s", pass, r.Headers, fault, name)
			}
		}
	}
}

func TestReservedHeadersIgnoreASCIICase(t *testing.T) {
	t.Parallel()
	sent := time.Unix(1000, 0)
	r := &kgo.Record{Topic: "jobs", Timestamp: sent}
	for _, gateway := range []func(string) string{strings.ToLower, strings.ToUpper} {
		r = kafka.CopyOf(r, "g", "dead")
		r.Topic, r.Timestamp = "jobs", sent.Add(time.Hour) // Simulate a redrive.
		for i, h := range r.Headers {
			r.Headers[i].Key = gateway(h.Key)
		}
		r.Headers = append(r.Headers,
			kgo.RecordHeader{Key: "Claimonce-\u017ftub"}, // Unicode folds the long s to s.
			kgo.RecordHeader{Key: deadletter.AttributeSentAt, Value: []byte("2030-01-01T00:00:00.000Z")})
		others, source, got, fault := kafka.ReadBack(r)
		if len(others) != 0 || source != "jobs/0/0" || !got.Equal(sent) || fault != nil {
			t.Errorf("got %q from %q at %v, %v, want no headers, from jobs/0/0 at %v", others, source, got, fault, sent)
		}
	}
}

// takeAll receives messages until none has arrived for 20 seconds.
func takeAll(t *testing.T, s queue.Source) (all []*queue.Message) {
	t.Helper()
	for {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		ms, err := s.Receive(ctx, 10)
		over := ctx.Err() != nil
		cancel()
		if over {
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, ms...)
	}
}

// A redriven dead letter keeps its original content and send time. The next redrive receives only the dead letters that
// were not redriven.
func TestRedriveResendsOnlySelectedDeadLetters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := newBroker(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, body := range []string{"a", "b", "c"} {
			_, err := b.send(t.Context(), "work", queue.Message{
				Body: []byte(body), Group: "same",
				Attributes: []queue.Attribute{{Name: "Idempotency-Key", Value: []byte(body)}},
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		work := b.config().source()
		for range 3 {
			ms, err := work.Receive(t.Context(), 1)
			if err != nil {
				t.Fatal(err)
			}
			if err := work.DeadLetter(t.Context(), ms[0], queue.Settlement{Reason: deadletter.Exhausted}); err != nil {
				t.Fatal(err)
			}
		}
		sent := time.Now()
		time.Sleep(time.Hour)
		cfg := b.config()
		cfg.Group, cfg.Topic, cfg.DeadLetter, cfg.Order = "redrive", "dead", "work", kafka.OrderNone
		for _, want := range [][]string{{"a", "b", "c"}, {"a", "c"}, {"a", "c"}} {
			dead := cfg.source()
			var got []string
			for _, m := range takeAll(t, dead) {
				if got = append(got, string(m.Body)); m.DeadLetterReason != deadletter.Exhausted {
					t.Errorf("got the reason %q", m.DeadLetterReason)
				}
				if string(m.Body) == "b" {
					if err := dead.Redrive(t.Context(), m, "retry"); !errors.Is(err, queue.ErrMisconfigured) {
						t.Errorf("a redrive to another topic: got %v, want it rejected", err)
					}
					if err := dead.Redrive(t.Context(), m, "work"); err != nil {
						t.Fatal(err)
					}
				}
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("got the dead letters %v, want %v", got, want)
			}
			if err := dead.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		back := takeAll(t, work)
		if len(back) != 1 || string(back[0].Body) != "b" || back[0].SentAt.After(sent) ||
			len(back[0].Attributes) != 1 || back[0].DeadLetterReason != "" {
			t.Errorf("got redriven messages %+v, want only b, unchanged and sent no later than %s", back, sent)
		}
		if err := work.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

// The source hides the Claimonce-* headers from handlers, but deadletter.Read must still have access to them.
func TestReadReturnsAllDeadLetterMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := newBroker(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.send(t.Context(), "work", queue.Message{Body: []byte("a")}); err != nil {
			t.Fatal(err)
		}
		want := deadletter.Metadata{
			Reason: deadletter.Exhausted, Detail: "busy \xff", Attempts: 25, History: `{"state":"retryable"}`,
			Operation: "refund", Key: "a",
		}
		work := b.config().source()
		m := takeAll(t, work)[0]
		want.Source = m.ID
		err = work.DeadLetter(t.Context(), m, queue.Settlement{
			Reason: want.Reason, Detail: want.Detail, Attempts: want.Attempts, History: want.History,
			Identity: `{"operation":"refund","key":"a"}`,
		})
		if err != nil {
			t.Fatal(err)
		}
		cfg := b.config()
		cfg.Group, cfg.Topic, cfg.DeadLetter, cfg.Order = "tickets", "dead", "work", kafka.OrderNone
		dead := cfg.source()
		m = takeAll(t, dead)[0]
		if got, err := deadletter.Read(m); got != want || err != nil {
			t.Errorf("got %+v and %v, want %+v", got, err, want)
		}
		if len(m.Attributes) != 0 {
			t.Errorf("got the attributes %+v, want the Claimonce-* headers to be hidden", m.Attributes)
		}
		if err := errors.Join(work.Close(t.Context()), dead.Close(t.Context())); err != nil {
			t.Fatal(err)
		}
	})
}

// FuzzDeadLetter checks that a record keeps its original content, source position and timestamp when it is repeatedly
// dead-lettered and redriven.
func FuzzDeadLetter(f *testing.F) {
	f.Add([]byte("key"), []byte(`{"amount":1}`), "Idempotency-Key", []byte("k-1"), int64(1_769_860_800_000), true)
	f.Add([]byte{}, []byte(nil), "", []byte("\xff\x00"), int64(1), false)
	f.Add([]byte("k"), []byte("v"), "Claimonce-Sent", []byte("soon"), int64(1_769_860_800_000), true)
	f.Add([]byte("k"), []byte("v"), "claimonce-reason", []byte("x"), int64(253_402_300_799_999), true)
	f.Fuzz(func(t *testing.T, key, value []byte, name string, header []byte, millis int64, twice bool) {
		if millis <= 0 || millis > 253_402_300_799_999 { // The time layout cannot represent years after 9999.
			t.Skip()
		}
		first := &kgo.Record{
			Topic: "refunds", Partition: 3, Offset: 17, Key: key, Value: value,
			Timestamp: time.UnixMilli(millis), Headers: []kgo.RecordHeader{{Key: name, Value: header}},
		}
		if twice {
			first.Headers = append(first.Headers, first.Headers[0])
		}
		ours := strings.EqualFold(name[:min(len(name), 10)], "Claimonce-") // Producers must not use this prefix.
		r := first
		for i := range 3 {
			next := kafka.CopyOf(r, "workers", "dead")
			next.Timestamp, next.Offset, next.Partition = r.Timestamp.Add(time.Hour), int64(i), 0
			headers, source, sent, fault := kafka.ReadBack(next)
			want := first.Headers
			if ours {
				want = nil
			}
			if !bytes.Equal(next.Key, key) || !bytes.Equal(next.Value, value) ||
				(next.Key == nil) != (key == nil) || (next.Value == nil) != (value == nil) ||
				fmt.Sprint(headers) != fmt.Sprint(want) {
				t.Fatalf("copy %d: got %q: %q with %q, want %q: %q with %q",
					i, next.Key, next.Value, headers, key, value, want)
			}
			if !ours && (fault != nil || source != "refunds/3/17" || !sent.Equal(first.Timestamp)) {
				t.Fatalf("copy %d: got from %q at %v, %v, want refunds/3/17 at %v",
					i, source, sent, fault, first.Timestamp)
			}
			r = next
			r.Topic = first.Topic
		}
	})
}
