package edgetest

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// An Edit changes the usual request.
type Edit func(*http.Request)

// Header replaces a request header.
func Header(name string, lines ...string) Edit {
	return func(r *http.Request) { r.Header[name] = lines }
}

// Key replaces the idempotency key.
func Key(lines ...string) Edit { return Header("Idempotency-Key", lines...) }

// Method replaces the method.
func Method(name string) Edit { return func(r *http.Request) { r.Method = name } }

// Body replaces the body.
func Body(text string) Edit {
	return func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader(text)) }
}

// An Answer is a response as the client saw it.
type Answer struct {
	Summary string // such as "409 request_in_progress retry" or "201 replayed"
	Body    string
	Header  http.Header
}

// Post sends the usual request, with the edits.
func (r *Rig) Post(edits ...Edit) Answer {
	req, _ := http.NewRequestWithContext(r.T.Context(), http.MethodPost, r.URL+"/payments", nil)
	for _, edit := range append([]Edit{Header("Account", r.Tenant), Key(r.Key().ID), Body(Payment)}, edits...) {
		edit(req)
	}
	resp, err := r.Client.Do(req)
	if err != nil {
		return Answer{Summary: "broken", Body: err.Error()}
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return Answer{Summary: "broken", Body: err.Error()}
	}
	a := Answer{strconv.Itoa(resp.StatusCode), string(text), resp.Header}
	if a.Header.Get("Content-Type") == "application/problem+json" {
		a.Summary += " " + r.problemCode(resp, text)
	}
	if a.Header.Get("Retry-After") != "" {
		a.Summary += " retry"
	}
	if a.Header.Get("Idempotent-Replayed") == "true" {
		a.Summary += " replayed"
	}
	return a
}

// problemCode checks what holds for every problem.
func (r *Rig) problemCode(resp *http.Response, text []byte) string {
	var p struct {
		Type, Title, Code, Detail string
		Status                    int
		Retryable                 bool
	}
	err := json.Unmarshal(text, &p)
	if err != nil || slices.Contains([]string{p.Type, p.Title, p.Detail}, "") ||
		p.Status != resp.StatusCode || p.Retryable != (resp.Header.Get("Retry-After") != "") {
		r.T.Errorf("got %s, want a whole problem that agrees with %s and %v", text, resp.Status, resp.Header)
	}
	if strings.Contains(p.Detail, "secret") || strings.Contains(p.Detail, r.Tenant) {
		r.T.Errorf("got %s, want none of the server's secrets", text)
	}
	return p.Code
}

// Want posts, and checks the summary of the answer.
func (r *Rig) Want(summary string, edits ...Edit) Answer {
	r.T.Helper()
	a := r.Post(edits...)
	if a.Summary != summary {
		r.T.Errorf("got %q (%.200s), want %q", a.Summary, a.Body, summary)
	}
	return a
}

// crowd sends the request from all clients at once.
func (r *Rig) crowd(edits ...Edit) <-chan Answer {
	answers := make(chan Answer, clients)
	for range clients {
		go func() { answers <- r.Post(edits...) }()
	}
	return answers
}

// Collect expects n equal answers, and returns the first.
func (r *Rig) Collect(answers <-chan Answer, n int, summary string) (first Answer) {
	r.T.Helper()
	for i := range n {
		a := <-answers
		if i == 0 {
			first = a
		}
		if a.Summary != summary || a.Body != first.Body {
			r.T.Fatalf("got %q (%.200s), want %q (%.200s)", a.Summary, a.Body, summary, first.Body)
		}
	}
	return first
}

func (r *Rig) wantAll(summary string, edits ...Edit) Answer {
	r.T.Helper()
	return r.Collect(r.crowd(edits...), clients, summary)
}

// race sends the request from all clients, and returns the winner's answer. Its handler must wait for proceed.
func (r *Rig) race(proceed chan<- struct{}, summary string) Answer {
	r.T.Helper()
	answers := r.crowd()
	r.Collect(answers, clients-1, "409 request_in_progress retry")
	r.Want("422 idempotency_key_reuse", Body(`{"cents":1}`))
	proceed <- struct{}{}
	return r.Collect(answers, 1, summary)
}

// WaitFor is a step that blocks until proceed delivers or the test ends.
func (r *Rig) WaitFor(proceed <-chan struct{}) http.HandlerFunc {
	return func(http.ResponseWriter, *http.Request) {
		select {
		case <-proceed:
		case <-r.T.Context().Done():
		}
	}
}
