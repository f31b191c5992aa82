package offsets_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/offsets"
)

func TestDelaysFitInMetadataAndNeverExpireEarly(t *testing.T) {
	t.Parallel()
	const base = 1 << 40
	topic := [16]byte{1}
	due := func(i int64) time.Time { return time.Unix(1_800_000_000+i*7919%3600, 5) }
	for _, c := range []struct {
		n     int64
		limit int
		late  time.Duration
	}{{1, 52, time.Second}, {600, 4000, time.Second}, {4096, 4000, time.Hour}, {4095, 42, time.Hour}} {
		var all offsets.RecordDelays
		for i := c.n - 1; i >= 0; i-- {
			all = all.Add(base+2*i, due(i))
		}
		text := offsets.EncodeMetadata(offsets.New(base, nil), all, topic, c.limit)
		_, got := offsets.DecodeMetadata(text, topic, base)
		for i := range c.n {
			if late := got.DueAt(base+2*i, time.Time{}).Sub(due(i)); late < 0 || late > c.late || len(text) > c.limit {
				t.Fatalf("record %d is %v late with %d bytes of metadata, want within %+v", i, late, len(text), c)
			}
		}
		_, moved := offsets.DecodeMetadata(text, topic, base+1)
		_, recreated := offsets.DecodeMetadata(text, [16]byte{2}, base)
		if moved != nil || recreated != nil {
			t.Error("got delays for another offset or topic, want none")
		}
		if left := got.DropExpired(base, due(0).Add(time.Hour)); len(left) > 0 {
			t.Errorf("got %d delays after an hour, want none", len(left))
		}
	}
}
