package s3blob_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/s3blob"
)

// lifecycle returns a handler that responds with a lifecycle configuration containing rules.
func lifecycle(rules ...string) func(http.ResponseWriter, func()) {
	return func(w http.ResponseWriter, _ func()) {
		_, _ = io.WriteString(w, "<LifecycleConfiguration>"+strings.Join(rules, "")+"</LifecycleConfiguration>")
	}
}

func rule(filter, expiration string) string {
	return fmt.Sprintf("<Rule><ID>r</ID><Status>Enabled</Status>%s<Expiration>%s</Expiration></Rule>",
		filter, expiration)
}

func days(n int) string { return fmt.Sprintf("<Days>%d</Days>", n) }

func under(prefix string) string { return "<Filter><Prefix>" + prefix + "</Prefix></Filter>" }

// transition returns a lifecycle rule that transitions objects under prefix to the given storage class.
func transition(prefix, class, when string) string {
	return fmt.Sprintf(
		"<Rule><ID>m</ID><Status>Enabled</Status>%s<Transition>%s<StorageClass>%s</StorageClass></Transition></Rule>",
		under(prefix), when, class)
}

// With a 15-day window, a blob expires after 16 days. Because S3 counts in whole days, a lifecycle rule must keep
// objects for at least 17 days.
func TestCheckValidatesLifecycleRules(t *testing.T) {
	t.Parallel()
	good := rule(under("blobs/expires/"), days(17))
	fine, tooEarly, never := error(nil), store.ErrMisconfigured, s3blob.ErrNeverDeleted
	const tagged = "<Filter><And><Prefix>blobs/expires/</Prefix><Tag><Key>a</Key><Value>b</Value></Tag></And></Filter>"
	for name, c := range map[string]struct {
		rules []string
		want  error
	}{
		"as documented":        {[]string{rule(under("blobs/expires/"), days(17))}, fine},
		"longer than required": {[]string{rule(under("blobs/expires/"), days(400))}, fine},
		"a day too early":      {[]string{rule(under("blobs/expires/"), days(16))}, tooEarly},
		"no rules":             {nil, never},
		"unrelated prefix":     {[]string{rule(under("logs/"), days(1))}, never},
		"unrelated prefix plus a valid rule": {
			[]string{rule(under("logs/"), days(1)), rule(under("blobs/expires/"), days(17))}, fine,
		},
		// The next four cases would also delete blobs that must be kept forever.
		"expires the whole bucket":  {[]string{rule(under(""), days(17))}, tooEarly},
		"expires the parent prefix": {[]string{rule(under("blobs/"), days(17))}, tooEarly},
		"expires permanent blobs": {
			[]string{rule(under("blobs/expires/"), days(17)), rule(under("blobs/keep/"), days(400))}, tooEarly,
		},
		"expires some permanent blobs": {
			[]string{rule(under("blobs/expires/"), days(17)), rule(under("blobs/keep/aa"), days(400))}, tooEarly,
		},
		"expires some blobs too early": {
			[]string{rule(under("blobs/expires/"), days(17)), rule(under("blobs/expires/aa"), days(3))}, tooEarly,
		},
		"covers only some blobs": {[]string{rule(under("blobs/expires/aa"), days(17))}, never},
		"expires on a fixed date": {
			[]string{rule(under("blobs/expires/"), "<Date>2087-01-01T00:00:00Z</Date>")}, tooEarly,
		},
		"tag filter only":       {[]string{rule(tagged, days(17))}, never},
		"tag filter, too early": {[]string{rule(tagged, days(1))}, tooEarly},
		"size filter only": {
			[]string{rule("<Filter><ObjectSizeGreaterThan>5</ObjectSizeGreaterThan></Filter>", days(1))}, tooEarly,
		},
		"legacy rule format":            {[]string{rule("<Prefix>blobs/expires/</Prefix>", days(17))}, fine},
		"legacy rule format, too early": {[]string{rule("<Prefix>blobs/</Prefix>", days(3))}, tooEarly},
		"disabled rule": {
			[]string{strings.Replace(rule(under("blobs/expires/"), days(1)), "Enabled", "Disabled", 1)}, never,
		},
		"only removes delete markers": {
			[]string{rule(under(""), "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>")}, never,
		},
		"archives the whole bucket": {[]string{good, transition("", "DEEP_ARCHIVE", days(1))}, tooEarly},
		"archives before expiry":    {[]string{good, transition("blobs/expires/", "GLACIER", days(16))}, tooEarly},
		"archives after expiry":     {[]string{good, transition("blobs/expires/", "GLACIER", days(17))}, fine},
		"archives permanent blobs":  {[]string{good, transition("blobs/keep/", "GLACIER", days(4000))}, tooEarly},
		"archives on a fixed date": {
			[]string{good, transition("blobs/expires/", "GLACIER", "<Date>2087-01-01T00:00:00Z</Date>")}, tooEarly,
		},
		"archives an unrelated prefix": {[]string{good, transition("logs/", "GLACIER", days(1))}, fine},
		"transitions to a readable storage class": {
			[]string{good, transition("", "STANDARD_IA", days(30)), transition("", "GLACIER_IR", days(90))}, fine,
		},
		"disabled archive rule": {
			[]string{good, strings.Replace(transition("", "GLACIER", days(1)), "Enabled", "Disabled", 1)}, fine,
		},
		"rule without an expiration": {
			[]string{"<Rule><ID>r</ID><Status>Enabled</Status><Filter><Prefix></Prefix></Filter></Rule>"}, never,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, s := newTestStore(t, s3blob.Config{Prefix: "blobs", Window: 15 * 24 * time.Hour})
			response := lifecycle(c.rules...)
			if c.rules == nil {
				response = responds(http.StatusNotFound, "NoSuchLifecycleConfiguration")
			}
			b.faults = append(b.faults, response)
			err := s.Check(t.Context())
			if !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			if errors.Is(c.want, never) && errors.Is(err, store.ErrMisconfigured) {
				t.Errorf("got %v, want an error that does not prevent startup", err)
			}
		})
	}
}

// With a default window shorter than the client's, Check would accept a lifecycle rule that deletes results while they
// are still needed to answer duplicates.
func TestDefaultWindowMatchesClientDefault(t *testing.T) {
	t.Parallel()
	enough := int(rules.DefaultWindow/(24*time.Hour)) + 2
	for n, want := range map[int]error{enough - 1: store.ErrMisconfigured, enough: nil} {
		b, s := newTestStore(t, s3blob.Config{})
		b.faults = append(b.faults, lifecycle(rule(under("claimonce/expires/"), days(n))))
		if err := s.Check(t.Context()); !errors.Is(err, want) {
			t.Errorf("after %d days: got %v, want %v", n, err, want)
		}
	}
}
