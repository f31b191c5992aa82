package edge

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
)

// Once protects any handler. operation names the work, such as "refund", and must differ from every worker's operation.
// Once panics if the name is invalid. The handler's status decides what is recorded:
//
//   - 2xx and 3xx complete the operation. Duplicates get the same response.
//   - 4xx says that there was no effect. The operation fails for good, and duplicates get the same response.
//   - 401, 403, 408, 425 and 429 release the key, so a retry runs again. After Begin they count as a 5xx, so call
//     Undone if the provider refused the step.
//   - 5xx and panics prove nothing. The [dedupe.Mode] decides whether a retry runs again or the outcome is unknown.
//
// If the lease is lost, the handler's context ends. After that, anything but an explicit 2xx or 3xx counts as a 5xx.
//
// A JSON body is compared by its value, and any other body by its bytes.
//
// If the handler flushes, hijacks or writes more than 8 MiB, its response goes out at once and is not stored.
// Duplicates then get result_omitted. Informational responses and trailers are not supported.
func (e *Edge) Once(operation string, h http.Handler) http.Handler {
	rt := e.route(operation, http.StatusOK)
	rt.prepare = func(_ context.Context, x *exchange, body []byte) (dedupe.Request, dedupe.Handler, error) {
		target := x.r.URL.RequestURI()
		req, err := e.ledger.EdgeRequest(x.key, x.r.Method, target, body)
		if err != nil { // The body is not JSON. No URI holds a space, so this target cannot collide with another.
			req, err = e.ledger.EdgeRequest(x.key, x.r.Method, fmt.Sprintf("%s %x", target, sha256.Sum256(body)), nil)
		}
		return req, func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			return x.call(ctx, op, h, body)
		}, err
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		safe := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
		if safe && len(keyLines(r)) == 0 {
			h.ServeHTTP(w, r)
			return
		}
		rt.ServeHTTP(w, r)
	})
}

// call runs h as a [dedupe.Handler].
func (x *exchange) call(ctx context.Context, op *dedupe.Operation, h http.Handler, body []byte) (dedupe.Result, error) {
	r := x.r.WithContext(context.WithValue(ctx, operationKey{}, op))
	r.Body = io.NopCloser(bytes.NewReader(body))
	defer func() {
		if r.MultipartForm != nil { // net/http removes only the original request's temporary files.
			_ = r.MultipartForm.RemoveAll()
		}
	}()
	h.ServeHTTP(&x.response, r)
	// Many handlers take a lost lease for a hang-up. Their silence is then no success, and their 499 is no refusal.
	if status := x.response.status; ctx.Err() != nil && (status == 0 || status >= http.StatusBadRequest) {
		return dedupe.Result{}, context.Cause(ctx)
	}
	res := x.response.result()
	return res, verdict(op, res.Status)
}

type operationKey struct{}

// Operation gives a handler behind [Edge.Once] its operation, for Begin, outbox.Send and transactions.
// It returns nil elsewhere, and for a GET, HEAD or OPTIONS without a key.
func Operation(r *http.Request) *dedupe.Operation {
	op, _ := r.Context().Value(operationKey{}).(*dedupe.Operation)
	return op
}

// verdict translates a status into the error that a queue's handler would return.
func verdict(op *dedupe.Operation, status int) error {
	err := statusError(status)
	switch {
	case status < http.StatusBadRequest:
		return nil
	case status >= http.StatusInternalServerError:
		return err
	case !invitesRetry(status):
		return dedupe.Permanent(err)
	case op.OpenSteps() > 0:
		return err // An open step is better evidence than a status: a 408 may follow a charge.
	}
	return dedupe.NotCommitted(err)
}

func invitesRetry(status int) bool {
	return slices.Contains([]int{
		http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestTimeout,
		http.StatusTooEarly, http.StatusTooManyRequests,
	}, status)
}

// A statusError stands for an error response that the handler wrote itself.
type statusError int

func (s statusError) Error() string { return fmt.Sprintf("the handler answered %d", int(s)) }
