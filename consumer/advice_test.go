package consumer_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/queue"
)

func TestKeyReuseSaysIfOnlyNullsWereAdded(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		first, retry string
		onlyNulls    bool
	}{
		{`{"amount":1}`, `{"amount":1,"note":null}`, true},
		{`{"amount":1}`, `{"a":null,"amount": 1,"b":null}`, true},
		{`{"amount":1,"old":null}`, `{"amount":1,"old":null,"note":null}`, true},
		{`{"lines":[{"id":9007199254740993},null]}`, `{"lines":[{"id":9007199254740993,"note":null},null]}`, true},
		{`{"amount":1}`, `{"amount":2,"note":null}`, false},
		{`{"amount":1}`, `{"amount":1,"note":""}`, false},
		{`{"amount":1,"note":"gift"}`, `{"amount":1,"note":null}`, false},
		{`{"id":9007199254740992}`, `{"id":9007199254740993,"note":null}`, false},
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			retry := message("k", c.retry)
			retry.ID = "retry"
			r.Queue.Send(message("k", c.first))
			r.Work(time.Second)
			r.Queue.Send(retry)
			r.Work(time.Second)
			r.WantRuns("k", 1)
			d := r.WantDead("retry", deadletter.KeyReuse)
			if strings.Contains(d.Detail, "only adds null fields") != c.onlyNulls {
				t.Errorf("%s after %s: got %q, want nulls named: %t", c.retry, c.first, d.Detail, c.onlyNulls)
			}
			if letterid.Parse(d.Identity).OnlyNulls != c.onlyNulls {
				t.Errorf("%s after %s: got %s, want nulls named: %t", c.retry, c.first, d.Identity, c.onlyNulls)
			}
		})
	}
}

func TestMalformedTimeSaysWhatIsWrong(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"2000-01-01T00:00:00.123456": "has no time zone",
		"2000-01-01T00:00:00":        "has no time zone",
		"2000-01-01 00:00:00+00:00":  "is not an RFC 3339 time such as",
		"946684800000":               "is not an RFC 3339 time such as",
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			m := message("k", `{}`)
			m.Attributes = append(m.Attributes, attr(queue.DefaultCreatedAtAttribute, text))
			r.Queue.Send(m)
			r.Work(time.Second)
			r.WantNoHandler()
			if d := r.WantDead(m.ID, deadletter.MalformedCreated); !strings.Contains(d.Detail, want) {
				t.Errorf("%s: got the detail %q, want %q in it", text, d.Detail, want)
			}
		})
	}
}

// The setting that a letter names must be one that accepts its key.
func TestMalformedKeyNamesASettingThatAcceptsIt(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]string{
		"refund/17":              "KeyCharacters",
		"ORDER #17":              "KeyFunc",
		"o'brien":                "KeyFunc",
		strings.Repeat("k", 256): "KeyFunc",
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			m := message(key, `{}`)
			r.Queue.Send(m)
			r.Work(time.Second)
			r.WantNoHandler()
			d := r.WantDead(m.ID, deadletter.MalformedKey)
			if !strings.Contains(d.Detail, want) || !strings.Contains(d.Redrive, "delete this letter") {
				t.Errorf("%q: got %q and %q, want %s and a warning of two keys", key, d.Detail, d.Redrive, want)
			}
		})
	}
}

// A KeyFunc would turn the known key a#1 into a%231, so its duplicates would run again.
func TestKeyFuncIsNotAdvisedWhereItRespellsKnownKeys(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.KeyCharacters = "#"
		m := message("a 1", `{}`)
		r.Queue.Send(m)
		r.Work(time.Second)
		if d := r.WantDead(m.ID, deadletter.MalformedKey); strings.Contains(d.Detail, "KeyFunc") {
			t.Errorf("got the detail %q, want no KeyFunc in it", d.Detail)
		}
	})
}
