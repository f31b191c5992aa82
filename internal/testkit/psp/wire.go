package psp

import (
	"errors"
	"net/http"
	"net/http/httptest"
)

// Wire returns an in-memory transport for tests on fake time. The provider keeps working if a client hangs up.
func Wire(p *Provider) http.RoundTripper { return wire{p} }

type wire struct{ server http.Handler }

var errDropped = errors.New("the connection was dropped")

// RoundTrip implements [http.RoundTripper].
func (w wire) RoundTrip(r *http.Request) (*http.Response, error) {
	answered := make(chan *http.Response, 1)
	go func() {
		defer func() {
			if recover() != nil { // http.ErrAbortHandler
				close(answered)
			}
		}()
		rec := httptest.NewRecorder()
		w.server.ServeHTTP(rec, r)
		answered <- rec.Result()
	}()
	select {
	case res, ok := <-answered:
		if !ok {
			return nil, errDropped
		}
		return res, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}
