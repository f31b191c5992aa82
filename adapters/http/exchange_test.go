package edge_test

import (
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	broker "github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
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

// A listingStore can lose the permission to list its records.
type listingStore struct {
	*memory.Store

	err error
}

func (s listingStore) Describe() store.Traits {
	traits := s.Store.Describe()
	traits.List = s.List
	return traits
}

func (s listingStore) List(ctx context.Context, q store.Query) (store.Listing, error) {
	if s.err != nil {
		return store.Listing{}, s.err
	}
	return s.Store.List(ctx, q)
}

func TestBrokerOutageIsHiddenOnlyIfARelayWillSend(t *testing.T) {
	t.Parallel()
	const unsent = "503 outgoing_unsent retry"
	for name, c := range map[string]struct {
		operation, want  string
		listErr, sendErr error
		stopped, foreign bool
	}{
		"a relay runs":                {want: "202"},
		"it has stopped":              {stopped: true},
		"it serves another operation": {operation: "refund"},
		"it serves another table":     {foreign: true},
		"it cannot list":              {listErr: errDown},
		"the queue does not exist":    {sendErr: dedupe.ErrSetup},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var r *rig
				r = newRig(t, listingStore{memory.New(), c.listErr}, func(cfg *edge.Config) {
					cfg.Ledger.Sender = outbox.SendFunc(func(ctx context.Context, d store.Dispatch) error {
						return cmp.Or(c.sendErr, r.Send(ctx, d))
					})
				})
				r.Connect(r.Once(enqueue, say(202, receipt)))
				r.SenderDown.Store(true)
				ledger := r.Edge.Ledger()
				if c.foreign {
					ledger = ledgertest.Twin(t, ledger, memory.New())
				}
				stop := startRelay(t, ledger, cmp.Or(c.operation, "pay"))
				defer stop()
				if c.stopped {
					stop()
				}
				r.Want(cmp.Or(c.want, unsent))

				r.SenderDown.Store(false)
				time.Sleep(time.Minute)
				if got := r.Sent.Load(); c.want != "" && got != 1 {
					t.Errorf("got %d messages after the outage, want 1", got)
				}
			})
		})
	}
}

func startRelay(t *testing.T, l *dedupe.Ledger, operation string) (stop func()) {
	t.Helper()
	relay, err := outbox.NewRelay(l, operation)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go relay.Run(ctx)
	synctest.Wait()
	return func() {
		cancel()
		synctest.Wait()
	}
}

// This one function serves the edge and the worker.
func (r *rig) pay(context.Context, *dedupe.Operation, order) (int32, error) {
	return r.Runs.Add(1), nil
}

// deliver gives a worker a key and the request's body, and returns its queue.
// The preview of a redrive must agree with the worker.
func (r *rig) deliver(id string) *broker.Queue {
	q := broker.New(broker.Config{})
	q.Send(broker.Message{
		Attributes: map[string]string{"Idempotency-Key": id, "Account": r.Tenant}, Body: []byte(payment),
	})
	source := q.Source()
	batch, receiveErr := source.Receive(r.T.Context(), 1)
	worker, err := consumer.New(consumer.Config{
		Operation: "pay", Source: source, Store: r.Store, Handler: consumer.JSON(r.pay),
		Recovery: dedupe.AtLeastOnce(), Tenant: consumer.TenantAttribute("Account"),
	})
	if err := errors.Join(receiveErr, err); err != nil {
		r.T.Fatal(err)
	}
	operator := admin.Client{Ledger: worker.Ledger()}
	selection := admin.Selection{
		Scope:   admin.Scope{Tenant: r.Tenant},
		Routing: admin.Routing{Operations: []string{"pay"}, Untyped: "pay"},
	}
	preview, err := operator.Preview(r.T.Context(), selection, batch[0])
	if err != nil {
		r.T.Fatal(err)
	}
	if _, err := worker.Handle(r.T.Context(), batch); err != nil {
		r.T.Fatal(err)
	}
	if dead := len(q.DeadLetters()); preview.Goes(admin.Include{}) == (dead > 0) {
		r.T.Errorf("got the preview %q and %d dead letters, want them to agree", preview.Why, dead)
	}
	return q
}

func TestUSR27_WorkerRefusesAnEdgesRecord(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 202, r.pay))
	r.Want("202")
	dead := r.deliver(r.Key().ID).DeadLetters()
	if len(dead) != 1 || dead[0].Letter.Reason != deadletter.SharedName ||
		!strings.Contains(dead[0].Letter.Detail, "rename the route's operation") {
		t.Errorf("got the dead letters %+v, want one that says what to rename", dead)
	}
	rec := r.WantRecord(store.StateCompleted, 1)
	worker := ledgertest.NewLedger(t, r.Store, r.Recovery, dedupe.Config{})
	a, err := ledgertest.Engine(worker).Claim(t.Context(), engine.Request{Key: r.Key(), Digest: rec.Fingerprint})
	if err = errors.Join(err, a.Err(r.Key())); !errors.Is(err, dedupe.ErrOtherRole) {
		t.Errorf("with an equal fingerprint: got %v, want %v", err, dedupe.ErrOtherRole)
	}

	// The dead letter's advice works.
	resent := r.Key()
	resent.ID += "-v2"
	r.deliver(resent.ID)
	r.WantRecord(store.StateCompleted, 2)
	rec = ledgertest.LookedAt(t.Context(), worker, resent)
	if rec.State != store.StateCompleted || rec.Role != store.RolePerform {
		t.Errorf("got %s with the role %q, want the worker's completion", rec.State, rec.Role)
	}
}

// Under two operation names, one key serves both.
func TestUSR27_EdgeRefusesAWorkersRecord(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(edge.JSON(r.Edge, "accept", r.Recovery, 202, r.pay))
	r.Want("202")
	r.deliver(r.Key().ID)
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 202, r.pay))
	r.Want("500 operation_name_shared")
	r.WantRecord(store.StateCompleted, 2)
}

// An imported record has no role, because nobody knows who has served its request.
func TestImportedKeyIsADuplicateForTheEdgeAndTheWorker(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 202, r.pay))
	operator := admin.Client{Ledger: r.Edge.Ledger(), AuditSink: &audit.Memory{}}
	plan := admin.Import{New: []dedupe.Key{r.Key()}}
	by := admin.Actor{Name: "ann", Reason: "paid before the restore"}
	if _, err := operator.Import(t.Context(), plan, by, admin.Pace{}); err != nil {
		t.Fatal(err)
	}
	r.Want("200 result_omitted replayed")
	if dead := r.deliver(r.Key().ID).DeadLetters(); len(dead) > 0 {
		t.Errorf("got the dead letters %+v, want none", dead)
	}
	r.WantRecord(store.StateCompleted, 0)
}

func TestLogSaysWhichRequestFailedAndWhy(t *testing.T) {
	t.Parallel()
	closed := errors.New("account closed")
	for _, failure := range []error{closed, dedupe.Permanent(closed)} {
		for _, private := range []bool{false, true} {
			r := newRig(t, memory.New(), func(cfg *edge.Config) {
				cfg.Ledger.LogRawKeys = !private
				cfg.Ledger.HideErrors = private
			})
			r.Connect(edge.JSON(r.Edge, "pay", dedupe.AtLeastOnce(), http.StatusOK,
				func(context.Context, *dedupe.Operation, map[string]any) (int, error) { return 0, failure }))
			r.Post()
			for text, want := range map[string]bool{r.Key().Hash(): true, r.Key().ID: !private, "closed": !private} {
				if got := strings.Contains(r.Log.String(), text); got != want {
					t.Errorf("the log holds %q: got %v, want %v:\n%s", text, got, want, &r.Log)
				}
			}
		}
	}
}

type quotedBody struct{}

func (*quotedBody) UnmarshalJSON(body []byte) error { return errors.New(string(body)) }

func TestDecodersErrorOnARetryStaysOutOfTheLog(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(say(http.StatusTooManyRequests, "")))
	r.Post()
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, http.StatusOK,
		func(context.Context, *dedupe.Operation, quotedBody) (int, error) { return 0, nil }))
	r.Post()
	r.WantRecord(store.StateFailed, 1)
	if strings.Contains(r.Log.String(), "visa") {
		t.Errorf("the body is in the log:\n%s", &r.Log)
	}
}
