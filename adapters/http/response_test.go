package edge_test

import (
	"compress/gzip"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"

	edge "github.com/claimonce/claimonce/adapters/http"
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
	r.connect(r.once(enqueue))
	r.want("503 outgoing_unsent retry")
	for text, want := range map[string]bool{".crash": true, r.key().Hash(): true, r.key().ID: false, "secret": false} {
		if got := strings.Contains(r.log.String(), text); got != want {
			t.Errorf("the log holds %q: got %v, want %v", text, got, want)
		}
	}
}
