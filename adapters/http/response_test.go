package edge_test

import (
	"compress/gzip"
	"fmt"
	"maps"
	"math"
	"net/http"
	"strings"
	"testing"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

func TestHeadersOfAReplay(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	h := r.Once(func(w http.ResponseWriter, _ *http.Request) {
		maps.Copy(w.Header(), http.Header{
			"Content-Encoding": {"gzip"}, "Content-Type": {"text/csv"}, "Content-Disposition": {"inline"},
			"Location": {"/1"}, "Link": {"<a>", "<b>"}, "Vary": {"Accept"}, "Set-Cookie": {"a=1"},
			// Without these, a shared cache may pass a replay on to others, and a browser may execute it.
			"Cache-Control": {"private"}, "Content-Security-Policy": {"sandbox"}, "X-Content-Type-Options": {"nosniff"},
		})
		zip := gzip.NewWriter(w)
		fmt.Fprint(zip, receipt)
		_ = zip.Close()
	})
	r.Listen(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Origin")
		h.ServeHTTP(w, r)
	}))
	for cookie, a := range map[string]answer{"a=1": r.Want("200"), "": r.Want("200 replayed")} {
		for name, want := range map[string]string{
			"Content-Type": "text/csv", "Content-Disposition": "inline", "Location": "/1", "Link": "<a>, <b>",
			"Vary": "Origin, Accept", "Set-Cookie": cookie, "Idempotency-Key": r.Key().ID,
			"Cache-Control": "private", "Content-Security-Policy": "sandbox", "X-Content-Type-Options": "nosniff",
		} {
			if got := strings.Join(a.Header[name], ", "); got != want || a.Body != receipt {
				t.Errorf("%s: got %s %q and the body %q, want %q and %q", a.Summary, name, got, a.Body, want, receipt)
			}
		}
	}
}

func TestHugeResponseArrivesWhole(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(say(201, "<"), say(201, kib(8192)), say(201, ">")))
	if got, want := r.Want("201").Body, "<"+kib(8192)+">"; got != want {
		t.Errorf("got %d bytes, want %d in their order", len(got), len(want))
	}
	r.Want(omitted)
}

func TestProblemBase(t *testing.T) {
	t.Parallel()
	for base, want := range map[string]string{"": "about:blank", "/errors#": "/errors#tenant_missing"} {
		r := newRig(t, memory.New(), func(c *edge.Config) { c.ProblemBase = base })
		r.Connect(r.Once())
		a := r.Want("403 tenant_missing", header("Account"))
		if !strings.Contains(a.Body, `"type":"`+want) || strings.Contains(a.Header.Get("Link"), want) != (base != "") {
			t.Errorf("got %s with %v, want the type %s, and a link if it is a page", a.Body, a.Header, want)
		}
	}
}

func TestFailuresAreLoggedWithoutKeyOrPayload(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(crash))
	r.Post()
	r.SenderDown.Store(true)
	r.Connect(r.Once(enqueue, say(202, "")))
	r.Want("503 outgoing_unsent retry")
	for text, want := range map[string]bool{".Crash": true, r.Key().Hash(): true, r.Key().ID: false, "secret": false} {
		if got := strings.Contains(r.Log.String(), text); got != want {
			t.Errorf("the log holds %q: got %v, want %v", text, got, want)
		}
	}
}

// httputil.ReverseProxy flushes every response that has no Content-Length.
func TestProxiedResponseIsReplayed(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(proxyTo(say(202, kib(5)))))
	for _, summary := range []string{"202", "202 replayed"} {
		if got := r.Want(summary).Body; got != kib(5) {
			t.Errorf("%s: got %.50q, want the service's body", summary, got)
		}
	}
}

func TestReplayIsDecodedForAClientWithoutGzip(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(set("Content-Encoding", "gzip"), func(w http.ResponseWriter, _ *http.Request) {
		zip := gzip.NewWriter(w)
		fmt.Fprint(zip, receipt)
		_ = zip.Close()
	}))
	zipped := r.Want("200", header("Accept-Encoding", "gzip")).Body
	for accept, want := range map[string]string{
		"": receipt, "br": receipt, "gzip;q=0, *": receipt, "br, GZIP; q=0.5": zipped,
	} {
		a := r.Want("200 replayed", header("Accept-Encoding", accept))
		if a.Body != want || (a.Header.Get("Content-Encoding") == "gzip") != (want == zipped) {
			t.Errorf("%q: got %q with %v, want %q", accept, a.Body, a.Header, want)
		}
	}
}

func TestHandlerSeesOuterHeadersButTheyAreNotStored(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	h := r.Once(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Add("Vary", "Accept")
		w.Header().Del("Expires")
		fmt.Fprint(w, w.Header().Get("Content-Language"))
	})
	for _, c := range []struct{ summary, language, expires string }{{"200", "de", ""}, {"200 replayed", "fr", "0"}} {
		r.Connect(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			maps.Copy(w.Header(), http.Header{"Content-Language": {c.language}, "Vary": {"Origin"}, "Expires": {"0"}})
			h.ServeHTTP(w, req)
		}))
		a := r.Want(c.summary)
		got := fmt.Sprint(a.Body, a.Header["Content-Language"], a.Header["Vary"], a.Header.Get("Expires"))
		if want := "de[" + c.language + "] [Origin Accept]" + c.expires; got != want {
			t.Errorf("%s: got %q, want %q", c.summary, got, want)
		}
	}
}

func TestProblemsInTheFormatOfTheAPI(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New(), func(c *edge.Config) {
		c.ProblemBody = func(status int, code, _ string) any { return map[string]any{"error": []any{status, code}} }
	})
	r.typed(nil, dedupe.Unknown(errDown))
	a := r.Want("409 retry")
	want := `{"error":[409,"outcome_pending"]}`
	if a.Body != want || a.Header.Get("Content-Type") != "application/json" ||
		a.Header.Get("Idempotency-Problem") != "outcome_pending" {
		t.Errorf("got %s with %v, want %s as JSON, and its code in a header", a.Body, a.Header, want)
	}
	r.typed(nil, edge.Fail(402, "declined", "No."))
	if got, want := r.Want("402", key("declined")).Body, `{"error":[402,"declined"]}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	r.typed(math.NaN(), nil)
	r.Want("200 result_omitted", key("omitted")) // A success must not look like an error.
}
