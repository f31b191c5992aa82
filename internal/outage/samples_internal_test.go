package outage

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A search that catches up in order shows an earlier payment before the record's own.
func TestMarkNamesEarlierPaymentsOnlyIfNoneFollowedTheCall(t *testing.T) {
	var samples []sample
	for hour := 1; hour <= 5; hour++ {
		payment := rules.Payment{Key: store.Key{ID: strconv.Itoa(hour)}}
		samples = append(samples, sample{Payment: payment, at: time.Time{}.Add(time.Duration(hour) * time.Hour)})
	}
	for hour, want := range []string{"123", "234", "345", "45", "5", "345"} {
		var rec store.Record
		rec.Lease.HeartbeatAt = time.Time{}.Add(time.Duration(hour) * time.Hour)
		var got strings.Builder
		for _, p := range nearestAfter(&rec, samples) {
			got.WriteString(p.Key.ID)
		}
		if got.String() != want {
			t.Errorf("a call at hour %d names the payments of hours %s, want %s", hour, got.String(), want)
		}
	}
}
