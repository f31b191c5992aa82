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

func TestS3_HeadersOfAReplay(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	h := r.once(func(w http.ResponseWriter, _ *http.Request) {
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
	r.listen(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Origin")
		h.ServeHTTP(w, r)
	}))
	for cookie, a := range map[string]answer{"a=1": r.want("200"), "": r.want("200 replayed")} {
		for name, want := range map[string]string{
			"Content-Type": "text/csv", "Content-Disposition": "inline", "Location": "/1", "Link": "<a>, <b>",
			"Vary": "Origin, Accept", "Set-Cookie": cookie, "Idempotency-Key": r.key().ID,
			"Cache-Control": "private", "Content-Security-Policy": "sandbox", "X-Content-Type-Options": "nosniff",
		} {
			if got := strings.Join(a.header[name], ", "); got != want || a.body != receipt {
				t.Errorf("%s: got %s %q and the body %q, want %q and %q", a.summary, name, got, a.body, want, receipt)
			}
		}
	}
}

func TestHugeResponseArrivesWhole(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.connect(r.once(say(201, "<"), say(201, kib(8192)), say(201, ">")))
	if got, want := r.want("201").body, "<"+kib(8192)+">"; got != want {
		t.Errorf("got %d bytes, want %d in their order", len(got), len(want))
	}
	r.want(omitted)
}

func TestProblemBase(t *testing.T) {
	t.Parallel()
	for base, want := range map[string]string{"": "about:blank", "/errors#": "/errors#tenant_missing"} {
		r := newRig(t, memory.New(), func(c *edge.Config) { c.ProblemBase = base })
		r.connect(r.once())
		a := r.want("403 tenant_missing", header("Account"))
		if !strings.Contains(a.body, `"type":"`+want) || strings.Contains(a.header.Get("Link"), want) != (base != "") {
			t.Errorf("got %s with %v, want the type %s, and a link if it is a page", a.body, a.header, want)
		}
	}
}

func TestS31_FailuresAreLoggedWithoutKeyOrPayload(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.connect(r.once(crash))
	r.post()
	r.senderDown.Store(true)
	r.connect(r.once(enqueue, say(202, "")))
	r.want("503 outgoing_unsent retry")
	for text, want := range map[string]bool{".crash": true, r.key().Hash(): true, r.key().ID: false, "secret": false} {
		if got := strings.Contains(r.log.String(), text); got != want {
			t.Errorf("the log holds %q: got %v, want %v", text, got, want)
		}
	}
}

// httputil.ReverseProxy flushes every response that has no Content-Length.
func TestProxiedResponseIsReplayed(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.connect(r.once(proxyTo(say(202, kib(5)))))
	for _, summary := range []string{"202", "202 replayed"} {
		if got := r.want(summary).body; got != kib(5) {
			t.Errorf("%s: got %.50q, want the service's body", summary, got)
		}
	}
}

func TestReplayIsDecodedForAClientWithoutGzip(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.connect(r.once(set("Content-Encoding", "gzip"), func(w http.ResponseWriter, _ *http.Request) {
		zip := gzip.NewWriter(w)
		fmt.Fprint(zip, receipt)
		_ = zip.Close()
	}))
	zipped := r.want("200", header("Accept-Encoding", "gzip")).body
	for accept, want := range map[string]string{
		"": receipt, "br": receipt, "gzip;q=0, *": receipt, "br, GZIP; q=0.5": zipped,
	} {
		a := r.want("200 replayed", header("Accept-Encoding", accept))
		if a.body != want || (a.header.Get("Content-Encoding") == "gzip") != (want == zipped) {
			t.Errorf("%q: got %q with %v, want %q", accept, a.body, a.header, want)
		}
	}
}

func TestHandlerSeesOuterHeadersButTheyAreNotStored(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	h := r.once(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Add("Vary", "Accept")
		w.Header().Del("Expires")
		fmt.Fprint(w, w.Header().Get("Content-Language"))
	})
	for _, c := range []struct{ summary, language, expires string }{{"200", "de", ""}, {"200 replayed", "fr", "0"}} {
		r.connect(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			maps.Copy(w.Header(), http.Header{"Content-Language": {c.language}, "Vary": {"Origin"}, "Expires": {"0"}})
			h.ServeHTTP(w, req)
		}))
		a := r.want(c.summary)
		got := fmt.Sprint(a.body, a.header["Content-Language"], a.header["Vary"], a.header.Get("Expires"))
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
	a := r.want("409 retry")
	want := `{"error":[409,"outcome_pending"]}`
	if a.body != want || a.header.Get("Content-Type") != "application/json" ||
		a.header.Get("Idempotency-Problem") != "outcome_pending" {
		t.Errorf("got %s with %v, want %s as JSON, and its code in a header", a.body, a.header, want)
	}
	r.typed(nil, edge.Fail(402, "declined", "No."))
	if got, want := r.want("402", key("declined")).body, `{"error":[402,"declined"]}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	r.typed(math.NaN(), nil)
	r.want("200 result_omitted", key("omitted")) // A success must not look like an error.
}
