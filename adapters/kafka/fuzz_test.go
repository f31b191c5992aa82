package kafka_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
)

// FuzzDeadLetter: a record that was dead-lettered, moved back and dead-lettered again is what its producer sent, where
// and when it did.
func FuzzDeadLetter(f *testing.F) {
	f.Add([]byte("key"), []byte(`{"amount":1}`), "Idempotency-Key", []byte("k-1"), int64(1_769_860_800_000), true)
	f.Add([]byte{}, []byte(nil), "", []byte("\xff\x00"), int64(1), false)
	f.Add([]byte("k"), []byte("v"), "Claimonce-Sent", []byte("soon"), int64(1_769_860_800_000), true)
	f.Add([]byte("k"), []byte("v"), "claimonce-reason", []byte("x"), int64(253_402_300_799_999), true)
	f.Fuzz(func(t *testing.T, key, value []byte, name string, header []byte, millis int64, twice bool) {
		if millis <= 0 || millis > 253_402_300_799_999 { // beyond the year 9999 no layout goes
			t.Skip()
		}
		first := &kgo.Record{
			Topic: "refunds", Partition: 3, Offset: 17, Key: key, Value: value,
			Timestamp: time.UnixMilli(millis), Headers: []kgo.RecordHeader{{Key: name, Value: header}},
		}
		if twice {
			first.Headers = append(first.Headers, first.Headers[0])
		}
		ours := strings.EqualFold(name[:min(len(name), 10)], "Claimonce-") // which producers must not use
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
