// Package idemhttp makes the routes of a net/http server safe to retry. The client sends an Idempotency-Key header, the
// handler runs once, and duplicates get the stored response.
//
//	idem, err := idemhttp.New(store, idemhttp.Config{Tenant: account}) // account says who is logged in.
//
//	mux.Handle("POST /refunds", authenticate(idem.Once("refund", dedupe.AtMostOnce(), refunds)))
//
// [Middleware.Once] protects any http.Handler, and [JSON] takes the same function as consumer.JSON. Authenticate and
// authorize before the middleware, because a replayed response skips everything behind it. docs/http.md is the guide,
// and lists the error codes.
//
// The header and the statuses 400, 409 and 422 follow the IETF draft, and errors are problem details (RFC 9457):
// https://datatracker.ietf.org/doc/draft-ietf-httpapi-idempotency-key-header/
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # What happens to a request
//
// The middleware claims the key, runs the handler, stores the outcome, and only then responds. A duplicate must have
// the same method, path, query and body, or it gets 422. Headers are not compared. If the store is down, the response
// is 503, and the handler does not run.
//
// A client that hangs up does not cancel the handler. Its context has the request's values, but not its deadline, so
// give your calls their own timeouts.
//
// # Unknown outcomes
//
// If a handler fails after it may have charged, the route's [dedupe.Recovery] decides what happens next. Unless it
// allows another run, duplicates get 409 outcome_pending until the outcome is resolved.
//
// Under reconcile.Lookup or Void, the client's retry triggers the lookup once it is due. For clients that never come
// back, run a reconciler: pass [Middleware.Dedupe] to reconcile.New.
package idemhttp
