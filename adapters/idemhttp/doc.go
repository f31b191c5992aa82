// Package idemhttp makes routes of a net/http server safe to retry. The client sends an Idempotency-Key header, the
// handler runs once, and duplicates get the stored response. docs/http.md is the tutorial, and lists all problem codes.
//
//	e, err := idemhttp.New(store, idemhttp.Config{Tenant: account}) // account says who is logged in.
//
//	mux.Handle("POST /refunds", authenticate(e.Once("refund", dedupe.AtMostOnce(), refunds)))
//	mux.Handle("POST /payments", authenticate(idemhttp.JSON(e, "pay", dedupe.AtMostOnce(), http.StatusCreated, pay)))
//
// [Middleware.Once] protects any http.Handler. [JSON] takes the same function as consumer.JSON.
// Authenticate and authorize before the middleware: a replay skips everything behind it.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Life of a request
//
//  1. The middleware reads the tenant, the key and the body. Only a GET, HEAD or OPTIONS behind Once needs no key.
//  2. It claims the key together with a fingerprint of method, path, query and body. Headers are not compared.
//  3. The handler runs, and the middleware renews the claim's lease.
//     A client that hangs up does not cancel the handler.
//  4. The middleware records the outcome and sends the handler's outbox messages.
//     Only then does the client get a response.
//
// A first request costs two writes, plus one for each recorded step and one for outbox messages. A duplicate costs
// one rejected write. If the store is down, the response is 503 and the handler does not run.
//
// The handler's context has the request's values, but not its deadline. Give your calls their own timeouts.
//
// # Unknown outcomes
//
// If a handler fails after it may have charged, the route's [dedupe.Recovery] decides. Unless it allows another run,
// duplicates get 409 outcome_pending until the record is resolved.
//
// Under reconcile.Lookup or Void, a retry runs the lookup itself, once the lease and the maximum latency have passed.
// That lookup may take 30 s. If no retry comes, only a reconciler looks it up:
// pass [Middleware.Dedupe] to reconcile.New.
//
// # Standards
//
// The header and the statuses 400, 409 and 422 follow the IETF draft. Errors are problem details (RFC 9457).
//
// https://datatracker.ietf.org/doc/draft-ietf-httpapi-idempotency-key-header/
package idemhttp
