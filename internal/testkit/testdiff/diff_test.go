package testdiff_test

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/testdiff"
)

func TestDiffShowsEveryDifference(t *testing.T) {
	t.Parallel()
	type record struct {
		At     time.Time
		Steps  []string
		IP     net.IP
		hidden int
	}
	now := time.Now()
	for name, c := range map[string]struct {
		got, want record
		shows     string
	}{
		"a time zone":         {record{At: now.In(time.FixedZone("CET", 3600))}, record{At: now.UTC()}, "CET"},
		"a monotonic reading": {record{At: now}, record{At: now.Round(0)}, "m=+"},
		"empty or nil":        {record{Steps: []string{}}, record{}, "[]string{}"},
		"an unexported field": {record{hidden: 17}, record{}, "17"},
		"an Equal method":     {record{IP: net.IPv4zero}, record{IP: net.IPv4zero.To4()}, "0xff"},
	} {
		if diff := testdiff.Diff(c.got, c.want); !strings.Contains(diff, c.shows) {
			t.Errorf("%s: got %q, want %q in it", name, diff, c.shows)
		}
		if diff := testdiff.Diff(c.got, c.got); diff != "" {
			t.Errorf("%s: got %q for equal values, want no diff", name, diff)
		}
	}
}
