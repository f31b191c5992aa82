package edge_test

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// An edit changes the usual request.
type edit func(*http.Request)

func header(name string, lines ...string) edit {
	return func(r *http.Request) { r.Header[name] = lines }
}
func key(lines ...string) edit { return header("Idempotency-Key", lines...) }
func method(name string) edit  { return func(r *http.Request) { r.Method = name } }

func body(text string) edit {
	return func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader(text)) }
}

type answer struct {
	summary string // such as "409 request_in_progress retry" or "201 replayed"
	body    string
	header  http.Header
}

func (r *rig) post(edits ...edit) answer {
	req, _ := http.NewRequestWithContext(r.t.Context(), http.MethodPost, r.url+"/payments", nil)
	for _, edit := range append([]edit{header("Account", r.tenant), key(r.key().ID), body(payment)}, edits...) {
		edit(req)
	}
	resp, err := r.client.Do(req)
	if err != nil {
		return answer{summary: "broken", body: err.Error()}
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return answer{summary: "broken", body: err.Error()}
	}
	a := answer{strconv.Itoa(resp.StatusCode), string(text), resp.Header}
	if a.header.Get("Content-Type") == "application/problem+json" {
		a.summary += " " + r.problemCode(resp, text)
	}
	if a.header.Get("Retry-After") != "" {
		a.summary += " retry"
	}
	if a.header.Get("Idempotent-Replayed") == "true" {
		a.summary += " replayed"
	}
	return a
}

// problemCode checks what holds for every problem.
func (r *rig) problemCode(resp *http.Response, text []byte) string {
	var p struct {
		Type, Title, Code, Detail string
		Status                    int
		Retryable                 bool
	}
	err := json.Unmarshal(text, &p)
	if err != nil || slices.Contains([]string{p.Type, p.Title, p.Detail}, "") ||
		p.Status != resp.StatusCode || p.Retryable != (resp.Header.Get("Retry-After") != "") {
		r.t.Errorf("got %s, want a whole problem that agrees with %s and %v", text, resp.Status, resp.Header)
	}
	if strings.Contains(p.Detail, "secret") || strings.Contains(p.Detail, r.tenant) {
		r.t.Errorf("got %s, want none of the server's secrets", text)
	}
	return p.Code
}

func (r *rig) want(summary string, edits ...edit) answer {
	r.t.Helper()
	a := r.post(edits...)
	if a.summary != summary {
		r.t.Errorf("got %q (%.200s), want %q", a.summary, a.body, summary)
	}
	return a
}

// crowd sends the request from all clients at once.
func (r *rig) crowd(edits ...edit) <-chan answer {
	answers := make(chan answer, clients)
	for range clients {
		go func() { answers <- r.post(edits...) }()
	}
	return answers
}

// collect expects n equal answers, and returns the first.
func (r *rig) collect(answers <-chan answer, n int, summary string) (first answer) {
	r.t.Helper()
	for i := range n {
		a := <-answers
		if i == 0 {
			first = a
		}
		if a.summary != summary || a.body != first.body {
			r.t.Fatalf("got %q (%.200s), want %q (%.200s)", a.summary, a.body, summary, first.body)
		}
	}
	return first
}

func (r *rig) wantAll(summary string, edits ...edit) answer {
	r.t.Helper()
	return r.collect(r.crowd(edits...), clients, summary)
}

// race sends the request from all clients, and returns the winner's answer. Its handler must wait for proceed.
func (r *rig) race(proceed chan<- struct{}, summary string) answer {
	r.t.Helper()
	answers := r.crowd()
	r.collect(answers, clients-1, "409 request_in_progress retry")
	r.want("422 idempotency_key_reuse", body(`{"cents":1}`))
	proceed <- struct{}{}
	return r.collect(answers, 1, summary)
}

func (r *rig) waitFor(proceed <-chan struct{}) http.HandlerFunc {
	return func(http.ResponseWriter, *http.Request) {
		select {
		case <-proceed:
		case <-r.t.Context().Done():
		}
	}
}
