package kafka_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestUSR11_LargestRecordBecomesAStub(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.sendBatch([]*kgo.Record{{Key: []byte("k"), Value: basetest.Noise(1_048_400)}},
			kgo.ProducerBatchCompression(kgo.NoCompression()))
		x.start()
		x.await("the position moves", time.Minute, func() bool { return x.committed()[0] == 1 })
		if r := x.dead()[0]; r.Value != nil || string(r.Key) != "k" || header(r, kafka.HeaderStub) != "1048400" {
			t.Errorf("got %d bytes with key %q and %q, want a stub", len(r.Value), r.Key, r.Headers)
		}
	})
}

func TestSEC02_NoRecordIsTooLargeForTheDeadLetters(t *testing.T) {
	t.Parallel()
	large := basetest.Noise(10_000)
	position := append([]byte("jobs/"), large...) // A position in another topic would not be copied.
	for name, r := range map[string]*kgo.Record{
		"value":         {Value: large},
		"zeros":         {Value: make([]byte, 200_000)},
		"key":           {Key: large},
		"header":        {Headers: []kgo.RecordHeader{{Key: keyHeader, Value: large}}},
		"header name":   {Headers: []kgo.RecordHeader{{Key: string(large)}}},
		"many headers":  {Headers: slices.Repeat([]kgo.RecordHeader{{Key: "some-name"}}, 10_000)},
		"forged source": {Headers: []kgo.RecordHeader{{Key: kafka.HeaderSource, Value: position}}},
		"forged stub":   {Headers: []kgo.RecordHeader{{Key: kafka.HeaderStub, Value: large}}},
		"forged time":   {Headers: []kgo.RecordHeader{{Key: kafka.HeaderSent, Value: large}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newTeam(t, 1)
				if err := x.CreateTopic("small", 1, map[string]string{"max.message.bytes": "2000"}); err != nil {
					t.Fatal(err)
				}
				x.kafka.DeadLetter = "small"
				x.produce(r, &kgo.Record{Value: []byte("fits")}, job("c", "good", 0))
				x.start()
				x.await("the position moves", time.Minute, func() bool { return x.committed()[0] == 3 })
				x.once(1)
				dead := map[string]*kgo.Record{}
				for _, r := range x.dead() {
					dead[header(r, kafka.HeaderSource)] = r
				}
				stub, whole := dead["jobs/0/0"], dead["jobs/0/1"]
				if stub == nil || whole == nil || header(stub, kafka.HeaderStub) == "" ||
					string(whole.Value) != "fits" {
					t.Errorf("got %v and %v, want a stub and a whole copy", stub, whole)
				}
			})
		})
	}
}

// A stub that is moved back and dead-lettered again must not turn into a valid record with an empty value.
func TestSEC02_CopyOfARefusedRecordIsRefused(t *testing.T) {
	t.Parallel()
	for _, name := range []string{kafka.HeaderStub, kafka.HeaderSent} {
		r := &kgo.Record{Timestamp: time.Unix(1, 0), Headers: []kgo.RecordHeader{{Key: name, Value: []byte("10000")}}}
		for pass := range 3 {
			r = kafka.CopyOf(r, "g", "dead")
			if _, _, _, fault := kafka.ReadBack(r); fault == nil || len(r.Headers) > 4 {
				t.Errorf("pass %d: got %q and fault %v, want it refused for %s", pass, r.Headers, fault, name)
			}
		}
	}
}

func TestUSR14_OwnHeadersIgnoreASCIICase(t *testing.T) {
	t.Parallel()
	sent := time.Unix(1000, 0)
	r := &kgo.Record{Topic: "jobs", Timestamp: sent}
	for _, gateway := range []func(string) string{strings.ToLower, strings.ToUpper} {
		r = kafka.CopyOf(r, "g", "dead")
		r.Topic, r.Timestamp = "jobs", sent.Add(time.Hour) // It is moved back.
		for i, h := range r.Headers {
			r.Headers[i].Key = gateway(h.Key)
		}
		r.Headers = append(r.Headers,
			kgo.RecordHeader{Key: "Claimonce-\u017ftub"}, // Unicode folds the long s to s.
			kgo.RecordHeader{Key: kafka.HeaderSent, Value: []byte("2030-01-01T00:00:00.000Z")})
		others, source, got, fault := kafka.ReadBack(r)
		if len(others) != 0 || source != "jobs/0/0" || !got.Equal(sent) || fault != nil {
			t.Errorf("got %q from %q at %v, %v, want no headers, from jobs/0/0 at %v", others, source, got, fault, sent)
		}
	}
}
