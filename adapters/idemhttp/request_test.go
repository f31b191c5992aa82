package idemhttp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime/multipart"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/idemhttptest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestKeyHeaderParsing(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New(), func(c *idemhttp.Config) { c.KeyCharacters = `\` })
	h.ServeInProcess(h.ProtectedHandler(say(200, "")))
	h.PostAndWantResponse("200", key(`a\b`))
	h.PostAndWantResponse("200 replayed", key(`"a\\b"`))
	h.PostAndWantResponse("200 replayed", key(`"a\\b";v="1"`))
	h.PostAndWantResponse("200 replayed", key(), header("X-Idempotency-Key", `a\b`))
	h.PostAndWantResponse("200", key("new"), header("X-Idempotency-Key", `a\b`))
	h.PostAndWantResponse("400 idempotency_key_missing", key(`""`))
	h.PostAndWantResponse("400 idempotency_key_missing", key(), func(r *http.Request) {
		r.URL.RawQuery = "Idempotency-Key=a"
	})
	for _, line := range []string{`"a`, `a"`, `"a"b`, `"a\b"`, `"a\";b"`, `"a", "b"`, `"a";v, "b"`, "a,b", kib(1)} {
		h.PostAndWantResponse("400 idempotency_key_malformed", key(line))
	}
}

// Trace headers change on every attempt, so they are not part of the fingerprint.
func TestFingerprintCoversMethodPathQueryAndBody(t *testing.T) {
	t.Parallel()
	r := newHarness(t, memstore.New())
	takesAny := func(context.Context, *dedupe.Operation, any) (int, error) { return 1, nil }
	typed := idemhttp.JSON(r.Middleware, "typed", r.Recovery, 200, takesAny)
	for _, h := range []http.Handler{r.ProtectedHandler(say(200, "")), typed} {
		r.ServeInProcess(h)
		r.PostAndWantResponse("200")
		r.PostAndWantResponse("200 replayed", body(`{"card": "visa", "cents": 4.2e3}`), header("Traceparent", "new"))
		r.PostAndWantResponse("422 idempotency_key_reuse", method(http.MethodPut))
		r.PostAndWantResponse("422 idempotency_key_reuse", func(r *http.Request) { r.URL.Path += "/2" })
		r.PostAndWantResponse("422 idempotency_key_reuse", func(r *http.Request) { r.URL.RawQuery = "capture=true" })
	}
}

func TestUnstructuredBodiesAreComparedByteForByte(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New())
	h.ServeInProcess(h.ProtectedHandler(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	for _, summary := range []string{"200", "200 replayed"} {
		if got := h.PostAndWantResponse(summary, body("cents=1")).Body; got != "cents=1" {
			t.Errorf("got %q, want the request's body", got)
		}
	}
	h.PostAndWantResponse("422 idempotency_key_reuse", body("cents=2"))
	h.PostAndWantResponse("422 idempotency_key_reuse", body(""))
}

func TestFailedUploadsDoNotClaimKey(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New())
	h.ServeInProcess(h.ProtectedHandler())
	h.PostAndWantResponse("413 body_too_large", body(kib(1025)))
	// Simulate a body that an earlier middleware has already consumed.
	h.PostAndWantResponse("400 body_malformed", body(""), func(r *http.Request) { r.ContentLength = 7 })
	cut, client := io.Pipe()
	client.CloseWithError(io.ErrUnexpectedEOF)
	h.PostAndWantResponse("408 body_incomplete retry", func(r *http.Request) { r.Body = cut })
	h.WantStateAndRuns(store.StateAbsent, 0)
}

func TestConsumedBodyOfUnknownLengthIsRejected(t *testing.T) {
	t.Parallel()
	r := newHarness(t, memstore.New())
	h := r.ProtectedHandler(say(201, receipt))
	r.Listen(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		_, _ = io.Copy(io.Discard, req.Body)
		h.ServeHTTP(w, req)
	}))
	r.PostAndWantResponse("400 body_malformed") // The test client uses chunked encoding.
	r.PostAndWantResponse("201", noBody)
}

// Proxies retry PUT and DELETE requests automatically. If the middleware generated a key for requests without one, each
// retry would get a different key and pay again.
func TestMutatingMethodsRequireAKey(t *testing.T) {
	t.Parallel()
	r := newHarness(t, memstore.New())
	typed := idemhttp.JSON(r.Middleware, "typed", r.Recovery, 200, r.pay)
	for _, h := range []http.Handler{r.ProtectedHandler(charge, enqueue, say(200, "")), typed} {
		r.ServeInProcess(h)
		for _, name := range []string{"POST", "PATCH", "PUT", "DELETE", "PURGE"} {
			r.PostAndWantResponse("400 idempotency_key_missing", method(name), key())
			r.PostAndWantResponse("200", method(name), key(name))
			r.PostAndWantResponse("200 replayed", method(name), key(name))
		}
	}
	// A JSON handler always runs as an operation, so it requires a key even for GET.
	r.PostAndWantResponse("400 idempotency_key_missing", method(http.MethodGet), key())
	r.WantStateAndRuns(store.StateAbsent, 10)
}

func TestReadWithoutAKeyBypassesTheStore(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New())
	h.ServeInProcess(h.ProtectedHandler(say(200, "")))
	h.PostAndWantResponse("200", method(http.MethodGet))
	h.PostAndWantResponse("200 replayed", method(http.MethodGet))
	h.StoreDown.Store(true)
	h.PostAndWantResponse("200", method(http.MethodGet), key())
}

// New requires either Tenant or SingleTenant, so that tenant scoping cannot be left out by accident.
func TestNewReportsEveryInvalidSetting(t *testing.T) {
	t.Parallel()
	_, err := idemhttp.New(nil, idemhttp.Config{DuplicateWait: -1, MaxBodyBytes: -1})
	for _, want := range []string{"SingleTenant", "DuplicateWait", "MaxBodyBytes", "store is nil"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want it to mention %s", err, want)
		}
	}
}

func TestUploadLeavesNoTemporaryFile(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New())
	var upload *multipart.FileHeader
	h.ServeInProcess(h.ProtectedHandler(func(_ http.ResponseWriter, req *http.Request) {
		_ = req.ParseMultipartForm(0)
		upload = req.MultipartForm.File["f"][0]
	}, say(200, "")))
	h.PostAndWantResponse("200", header("Content-Type", "multipart/form-data; boundary=b"),
		body("--b\r\nContent-Disposition: form-data; name=f; filename=f\r\n\r\ninvoice\r\n--b--\r\n"))
	if _, err := upload.Open(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("opening the upload afterwards: got %v, want %v", err, fs.ErrNotExist)
	}
}

const reuse = "422 idempotency_key_reuse"

func target(path, query string) edit {
	return func(r *http.Request) {
		u, _ := r.URL.Parse(path)
		r.URL.Path, r.URL.RawPath, r.URL.RawQuery = u.Path, u.RawPath, query
	}
}

func TestPathAndQueryAreComparedByValue(t *testing.T) {
	t.Parallel()
	r := newHarness(t, memstore.New())
	for _, h := range []http.Handler{
		r.ProtectedHandler(say(200, "")), idemhttp.JSON(r.Middleware, "typed", r.Recovery, 200, r.pay),
	} {
		r.ServeInProcess(h)
		r.PostAndWantResponse("200", target("/a:b/c", "why=too+late&id=1&id=2"))
		r.PostAndWantResponse("200 replayed", target("/a%3ab/c", "id=1&id=2&why=too%20late"))
		r.PostAndWantResponse(reuse, target("/a:b/c", "why=too+late&id=2&id=1"))
		r.PostAndWantResponse(reuse, target("/a:b%2Fc", "why=too+late&id=1&id=2"))
		// The query parser drops a field that contains a semicolon, but the request must still count as different.
		r.PostAndWantResponse(reuse, target("/a:b/c", "why=too+late&id=1&id=2&cents=1;2"))
	}
}

func TestFormIsComparedByValue(t *testing.T) {
	t.Parallel()
	h, form := newHarness(t, memstore.New()), header("Content-Type", "application/x-www-form-urlencoded; charset=utf-8")
	h.ServeInProcess(h.ProtectedHandler(say(200, "")))
	h.PostAndWantResponse("200", form, body("why=too+late&id=1&id=2"))
	h.PostAndWantResponse("200 replayed", form, body("id=1&id=2&why=too%20late"))
	h.PostAndWantResponse(reuse, form, body("why=too+late&id=2&id=1"))
	h.PostAndWantResponse(reuse, form, body("why=too+late&id=1&id=2&cents=%zz"))
	h.PostAndWantResponse(reuse, header("Content-Type", "text/plain"), body("why=too%20late&id=1&id=2"))
}

// upload returns a request option that sets a multipart body with a random boundary. Each file is given as "field
// filename content".
func upload(files ...string) edit {
	var text strings.Builder
	form := multipart.NewWriter(&text)
	for _, file := range files {
		words := strings.Fields(file)
		part, _ := form.CreateFormFile(words[0], words[1])
		_, _ = part.Write([]byte(words[2]))
	}
	_ = form.Close()
	return func(r *http.Request) {
		r.Header.Set("Content-Type", form.FormDataContentType())
		body(text.String())(r)
	}
}

func TestMultipartIsComparedByItsParts(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New())
	h.ServeInProcess(h.ProtectedHandler(say(200, "")))
	h.PostAndWantResponse("200", upload("page 1.txt one", "page 2.txt two", "logo a.png x"))
	h.PostAndWantResponse("200 replayed", upload("logo a.png x", "page 1.txt one", "page 2.txt two"))
	h.PostAndWantResponse(reuse, upload("page 2.txt two", "page 1.txt one", "logo a.png x"))
	h.PostAndWantResponse(reuse, upload("page 1.txt one", "page 2.txt two", "logo a.png y"))
	h.PostAndWantResponse(reuse, upload("page 1.txt one", "page 2.txt two", "logo b.png x"))
	h.PostAndWantResponse(reuse, upload("page 1.txt one", "page 2.txt two"))

	// A body that does not contain its boundary has no parts, but two such bodies must still be told apart.
	h.PostAndWantResponse("200", key("broken"), upload(), body("one"))
	h.PostAndWantResponse(reuse, key("broken"), upload(), body("two"))
}

// Field order matters in a list: Rails assigns the amount to Ann or to Bob, depending on whose name it follows.
func TestOrderOfListFieldsAffectsFingerprint(t *testing.T) {
	t.Parallel()
	const ann, bob, cents = "p[][to]=ann&", "p[][to]=bob&", "p%5B%5D[cents]=900&"
	h, form := newHarness(t, memstore.New()), header("Content-Type", "application/x-www-form-urlencoded")
	h.ServeInProcess(h.ProtectedHandler(say(200, "")))
	h.PostAndWantResponse("200", form, body(ann+cents+bob+"a[x]=1&a[y]=2"))
	h.PostAndWantResponse("200 replayed", form, body("a[y]=2&a[x]=1&"+ann+cents+bob))
	h.PostAndWantResponse(reuse, form, body(ann+bob+cents+"a[x]=1&a[y]=2"))
	h.PostAndWantResponse(reuse, form, body(ann+"p[][fee]=900&"+bob+"a[x]=1&a[y]=2"))
	h.PostAndWantResponse("200", key("query"), target("/", ann+cents+bob))
	h.PostAndWantResponse(reuse, key("query"), target("/", ann+bob+cents))
	h.PostAndWantResponse("200", key("parts"), upload("p[][to] f ann", "p[][cents] f 900", "p[][to] f bob"))
	h.PostAndWantResponse(reuse, key("parts"), upload("p[][to] f ann", "p[][to] f bob", "p[][cents] f 900"))
}

func TestMultipartBoundaryDoesNotAffectFingerprint(t *testing.T) {
	t.Parallel()
	const batch = "--@\r\nContent-Type: multipart/mixed; boundary=in-@\r\n\r\n" +
		"--in-@\r\n\r\ncents=1\r\n--in-@--\r\n--@--\r\n"
	spelled := func(form, boundary string) edit {
		return func(r *http.Request) {
			r.Header.Set("Content-Type", "multipart/form-data; boundary="+boundary)
			body(strings.ReplaceAll(form, "@", boundary))(r)
		}
	}
	for _, form := range []string{"--@--\r\n", "--@--", "\r\n--@--\r\n", "--@\r\n\r\n--@--\r\n", batch} {
		h := newHarness(t, memstore.New())
		h.ServeInProcess(h.ProtectedHandler(say(200, "")))
		h.PostAndWantResponse("200", spelled(form, "one"))
		h.PostAndWantResponse("200 replayed", spelled(form, "two"))
		h.PostAndWantResponse(reuse, spelled(strings.Replace(batch, "cents=1", "cents=2", 1), "one"))
	}
}

const day = 24 * time.Hour

// forRequestAndWebhook runs f twice, once for ordinary requests and once for webhooks. madeAt returns an option that
// sets a request's creation time. The webhook is configured to read its key and creation time from the standard
// headers, so that f can send the same requests in both cases.
func forRequestAndWebhook(t *testing.T, f func(h *harness, madeAt func(time.Time) edit)) {
	t.Helper()
	const createdAt = "Operation-Created-At"
	webhook := &idemhttp.WebhookConfig{
		Verify: func(*http.Request, []byte) error { return nil },
		Key: idemhttp.KeyFunc(func(r *http.Request, _ []byte) (string, error) {
			return r.Header.Get("Idempotency-Key"), nil
		}),
		CreatedAt: func(r *http.Request, _ []byte) (time.Time, error) {
			return time.Parse(time.RFC3339, r.Header.Get(createdAt))
		},
	}
	for name, webhook := range map[string]*idemhttp.WebhookConfig{"request": nil, "webhook": webhook} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t, memstore.New(), func(c *idemhttp.Config) { c.Webhook = webhook })
				f(h, func(at time.Time) edit { return header(createdAt, at.Format(time.RFC3339)) })
			})
		})
	}
}

func TestOldRequestIsReplayedUntilItsRecordExpires(t *testing.T) {
	t.Parallel()
	forRequestAndWebhook(t, func(h *harness, madeAt func(time.Time) edit) {
		dated := madeAt(time.Now().Add(-20 * day))
		h.ServeInProcess(h.ProtectedHandler(charge, say(201, receipt)))
		h.PostAndWantResponse("201", dated)

		<-time.After(20 * day)
		h.PostAndWantResponse("201 replayed", dated)
		h.PostAndWantResponse("410 older_than_window", dated, key("without-a-record"))

		<-time.After(20 * day)
		h.PostAndWantResponse("410 older_than_window", dated)
		if runs := h.Runs.Load(); runs != 1 {
			h.T.Errorf("got %d runs, want one", runs)
		}
	})
}

func TestOldRequestResumesPartiallyCompletedOperation(t *testing.T) {
	t.Parallel()
	forRequestAndWebhook(t, func(h *harness, madeAt func(time.Time) edit) {
		dated := madeAt(time.Now())
		h.ServeInProcess(h.ProtectedHandler(charge, idemhttptest.StepHandler("ship", dedupe.NotCommitted(errDown)),
			say(503, "")))
		h.PostAndWantResponse(crashed, dated)

		<-time.After(100 * day)
		// The charge must not run again.
		h.ServeInProcess(h.ProtectedHandler(loseResponse, idemhttptest.StepHandler("ship", nil), say(201, receipt)))
		h.PostAndWantResponse("201", dated)
		h.PostAndWantResponse("201 replayed", dated)
	})
}

func TestKeyCharactersExtendsAllowedCharacterSet(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New(), func(c *idemhttp.Config) { c.KeyCharacters = "/" })
	h.ServeInProcess(h.ProtectedHandler(say(200, "")))
	h.PostAndWantResponse("200", key("Az09.:_-/"))
	for _, line := range []string{"a#b", "a b", "a;b", "a%20b", "a'b", "café"} {
		h.PostAndWantResponse("400 idempotency_key_malformed", key(line))
	}
	for _, extra := range []string{" ", `"`, "'", "\n", "\u00a0", "\u200b", "\u202e", "\xff"} {
		_, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true, KeyCharacters: "/" + extra})
		if err == nil || !strings.Contains(err.Error(), "KeyCharacters") {
			t.Errorf("%q: got %v, want an error that names KeyCharacters", extra, err)
		}
	}
}
