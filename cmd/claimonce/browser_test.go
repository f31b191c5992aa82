package main

import (
	"context"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/console"
)

// A browser uses the console without a socket, so that it works in fake time.
type browser struct {
	t       *testing.T
	handler http.Handler
}

// serve stands in for [console.Serve].
func (r *rig) serve(ctx context.Context, _ string, cfg console.Config, ready func(string)) error {
	c, err := console.New(cfg)
	if err != nil {
		return err
	}
	defer func() {
		if err := c.Close(ctx); err != nil {
			r.t.Error(err)
		}
	}()
	ready("http://localhost/")
	if r.visit != nil {
		r.visit(browser{r.t, c})
	}
	return nil
}

// console runs the command with these flags for as long as visit takes.
func (r *rig) console(flags string, visit func(b browser)) {
	r.t.Helper()
	r.visit = visit
	r.wantSays("console "+flags, "http://localhost/\n")
}

func (b browser) do(method, path string, form url.Values, want int) string {
	b.t.Helper()
	request := httptest.NewRequest(method, "http://localhost/"+path, strings.NewReader(form.Encode()))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	w := httptest.NewRecorder()
	b.handler.ServeHTTP(w, request)
	if w.Code == http.StatusSeeOther {
		return b.do(http.MethodGet, strings.TrimPrefix(w.Header().Get("Location"), "./"), nil, want)
	}
	if w.Code != want {
		b.t.Fatalf("%s /%s: got %d, want %d\n%s", method, path, w.Code, want, w.Body)
	}
	return w.Body.String()
}

var markup, itemField = regexp.MustCompile(`(<[^>]*>|\s)+`), regexp.MustCompile(`name="item" value="([^"]*)"`)

// see opens a page and looks for phrases in its text.
func (b browser) see(path string, phrases ...string) {
	b.t.Helper()
	text := html.UnescapeString(markup.ReplaceAllString(b.do(http.MethodGet, path, nil, http.StatusOK), " "))
	for _, phrase := range phrases {
		if !strings.Contains(text, phrase) {
			b.t.Errorf("/%s: got %s, want %q", path, text, phrase)
		}
	}
}

// submit posts a form for the first row that a page offers.
func (b browser) submit(page, path string, form url.Values) {
	b.t.Helper()
	item := itemField.FindStringSubmatch(page)
	if item == nil {
		b.t.Fatalf("got no row to select in %s", page)
	}
	form.Set("item", html.UnescapeString(item[1]))
	form.Set("reason", "ticket 4711")
	b.do(http.MethodPost, path, form, http.StatusOK)
}

func (b browser) resolveFirst() {
	b.t.Helper()
	b.submit(b.do(http.MethodGet, "", nil, http.StatusOK), "decide", url.Values{"verb": {"resolve"}})
}

func (b browser) redriveFirst() {
	b.t.Helper()
	form := url.Values{"operation": {"refund"}}
	b.submit(b.do(http.MethodPost, "look", form, http.StatusOK), "redrive", form)
}
