package console_test

import (
	"encoding/hex"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/console"
)

// The tests in this package cite the following rules by number. The console must be safe for a tired operator who is
// making decisions about money, so a page never:
//
//  1. scans or counts the table on load;
//  2. receives dead letters on load;
//  3. polls the store for each open tab;
//  4. changes anything on GET;
//  5. acts on a row that the operator has not seen, or that has changed since;
//  6. offers to act on all rows that match a filter;
//  7. shows a message's body or a result without a click, a permission and an audit entry;
//  8. refreshes while the operator has selected or typed something;
//  9. hides the age of its data;
//  10. says "nothing needs you" when it was unable to check;
//  11. loads anything from another host;
//  12. puts a key in a URL path.

type testEnv = consoletest.Harness

// withConsole runs a parallel test in fake time, against a console with one refund, order-17, whose outcome is unknown.
func withConsole(t *testing.T, test func(*testing.T, *testEnv), changes ...func(*console.Config)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := consoletest.New(t, changes...)
		w.AddUnknownRefunds("order-17")
		w.Store.Writes.Store(0)
		test(t, w)
	})
}

func advanceTime(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func operation(id string) string {
	return "operation?id=" + url.QueryEscape(consoletest.RefundKey(id).StoreID())
}

// The console must be self-contained wherever it is mounted (rule 11).
func TestWorksUnderAnyPrefixWithoutJavaScript(t *testing.T) {
	t.Parallel()
	for _, prefix := range []string{"", "/admin/claimonce"} {
		consoletest.RunSmokeTest(t, prefix, func(pages http.Handler) http.Handler {
			return http.StripPrefix(prefix, pages)
		})
	}
}

func TestNewReportsAllInvalidSettings(t *testing.T) {
	t.Parallel()
	_, err := console.New(console.Config{Hosts: []string{"https://admin.example.com"}})
	for _, want := range []string{"set Client", "set Authenticate", "is not a host name"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestMinimalConfigIsReadOnlyAndLocalOnly(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.OpenPage("").WantHTML("read-only", "cannot tell whether workers are running").
			Click("order-17").
			WantHTML("not have permission to make decisions", "A worker claimed the operation", "has no audit table").
			Click("Dead letters").WantHTML("No queue is configured").
			Click("Decisions").WantHTML("No audit table is configured")
		proxied := w.OpenPage("").SendRequest("GET", "", nil, func(r *http.Request) {
			r.Header.Set("X-Forwarded-For", "192.0.2.1")
		})
		basetest.WantEqual(t, "through a local proxy", proxied.Status, http.StatusUnauthorized)
		remote := w.OpenPage("").SendRequest("GET", "", nil, func(r *http.Request) { r.RemoteAddr = "192.0.2.1:1" })
		basetest.WantEqual(t, "another machine", remote.WantAbsent("order-17").Status, http.StatusUnauthorized)
	}, func(c *console.Config) { *c = console.Config{Client: &admin.Client{Dedupe: c.Client.Dedupe}} })
}

// The contrast ratio is defined in https://www.w3.org/TR/WCAG22/#dfn-contrast-ratio.
func TestTextHasEnoughContrastInBothThemes(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		css := w.OpenPage("assets/base.css").Body
		brightness := func(name string, theme int) float64 {
			rgb, err := hex.DecodeString(
				regexp.MustCompile(`--` + name + `: light-dark\(#(\w+), #(\w+)`).FindStringSubmatch(css)[1+theme])
			basetest.Must(t, err)
			linear := func(c byte) float64 { return math.Pow((float64(c)/255+0.055)/1.055, 2.4) }
			return 0.2126*linear(rgb[0]) + 0.7152*linear(rgb[1]) + 0.0722*linear(rgb[2]) + 0.05
		}
		for text := range strings.FieldsSeq("text muted info good redo warn bad") {
			for ground := range strings.FieldsSeq("page card well info-wash good-wash redo-wash warn-wash bad-wash") {
				for theme := range 2 {
					if r := brightness(text, theme) / brightness(ground, theme); max(r, 1/r) < 4.5 {
						t.Errorf("%s on %s, theme %d: got %.1f, want 4.5", text, ground, theme, max(r, 1/r))
					}
				}
			}
		}
	})
}
