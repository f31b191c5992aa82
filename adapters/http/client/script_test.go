package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/claimonce/claimonce/adapters/http/client"
)

const payment = `{"cents":100}`

// A script is a server that gives its answers in order, and repeats the last one.
// An answer is "reset", "hang", or a status followed by parts: "|Header: value", "|{body}" or "|cut".
type script struct {
	t       *testing.T
	answers []string
	times   []time.Time // of the attempts
	open    int         // bodies that were not closed
}

func newScript(t *testing.T, answers string) *script {
	s := &script{t: t, answers: strings.Split(answers, " > ")}
	t.Cleanup(func() {
		if s.open != 0 {
			t.Errorf("got %d open bodies, want 0", s.open)
		}
	})
	return s
}

func (s *script) RoundTrip(r *http.Request) (*http.Response, error) {
	if body, _ := io.ReadAll(r.Body); string(body) != payment || r.Header.Get("Idempotency-Key") != "k" {
		s.t.Errorf("got %q with %v, want the same body and key in each attempt", body, r.Header)
	}
	if r.Header.Add("Request-Id", "new"); len(r.Header["Request-Id"]) != 1 {
		s.t.Error("got the request id of an earlier attempt, want none")
	}
	parts := strings.Split(s.answers[min(len(s.times), len(s.answers)-1)], "|")
	s.times = append(s.times, time.Now())
	switch parts[0] {
	case "reset":
		return nil, io.ErrUnexpectedEOF
	case "hang":
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	body := &struct {
		io.Reader
		io.Closer
	}{http.NoBody, s}
	resp := &http.Response{Header: http.Header{}, Body: body}
	resp.StatusCode, _ = strconv.Atoi(parts[0])
	for _, part := range parts[1:] {
		switch name, value, isHeader := strings.Cut(part, ": "); {
		case isHeader:
			resp.Header.Set(name, value)
		case part == "cut":
			body.Reader = iotest.ErrReader(io.ErrUnexpectedEOF)
		default:
			body.Reader = strings.NewReader(part)
		}
	}
	s.open++
	return resp, nil
}

func (s *script) Close() error {
	s.open--
	return nil
}

func (s *script) post(ctx context.Context, transport client.Transport) outcome {
	transport.Base = s
	return post(ctx, &transport, "http://shop.test", "Idempotency-Key")
}

type outcome struct {
	status int // or unknown
	body   string
	err    error
}

const unknown = -1

// post sends the payment with the key in the given header.
func post(ctx context.Context, transport *client.Transport, url, header string) outcome {
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(payment))
	req.Header.Set(header, "k")
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if errors.Is(err, client.ErrUnknown) {
		return outcome{status: unknown, err: err}
	} else if err != nil {
		return outcome{err: err}
	}
	body, err := io.ReadAll(resp.Body)
	return outcome{resp.StatusCode, string(body), errors.Join(err, resp.Body.Close())}
}
