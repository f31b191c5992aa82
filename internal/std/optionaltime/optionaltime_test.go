package optionaltime_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
)

func TestLatestIgnoresTimesThatAreNotSet(t *testing.T) {
	t.Parallel()
	var unset time.Time
	early, late := time.Unix(1, 0), time.Unix(2, 0)
	for _, c := range []struct {
		times []time.Time
		want  time.Time
	}{
		{nil, unset},
		{[]time.Time{unset, unset}, unset},
		{[]time.Time{early, unset}, early},
		{[]time.Time{unset, late, early}, late},
	} {
		if got := optionaltime.Latest(c.times...); !got.Equal(c.want) {
			t.Errorf("%v: got %v, want %v", c.times, got, c.want)
		}
	}
}
