package consoletest

import (
	"cmp"
	"context"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// A Page is what a browser without JavaScript shows. Its methods return the next page, and leave this one as it is.
type Page struct {
	Status int
	Body   string
	Header http.Header
	URL    *url.URL

	t      testing.TB
	site   http.Handler
	person console.Person
}

// NewTab returns an empty tab for a site. It uses no socket, so it works in fake time.
func NewTab(t testing.TB, site http.Handler) Page {
	return Page{URL: &url.URL{Scheme: "http", Host: "localhost", Path: "/"}, t: t, site: site}
}

// Tab returns an empty tab of a person.
func (w *World) Tab(name string, rights console.Rights) Page {
	p := NewTab(w.t, w.Console)
	p.person = console.Person{Name: name, Rights: rights}
	return p
}

// Open opens a page as ann, who has all rights.
func (w *World) Open(ref string) Page { return w.Tab("ann", All).Get(ref) }

// As sends the next requests under another name.
func (p Page) As(name string) Page {
	p.person.Name = name
	return p
}

// Get opens a URL relative to the page.
func (p Page) Get(ref string) Page { return p.Send(http.MethodGet, ref, nil) }

// Send sends a request, and follows redirects.
func (p Page) Send(method, ref string, form url.Values, changes ...func(*http.Request)) Page {
	target, err := p.URL.Parse(ref)
	Must(p.t, err)
	ctx := context.WithValue(p.t.Context(), personKey{}, p.person)
	r := httptest.NewRequestWithContext(ctx, method, target.RequestURI(), strings.NewReader(form.Encode()))
	r.Host = target.Host
	r.RemoteAddr = "127.0.0.1:1"
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, change := range changes {
		change(r)
	}
	w := httptest.NewRecorder()
	p.site.ServeHTTP(w, r)
	p.URL = target
	p.Status = w.Code
	p.Header = w.Header()
	p.Body = strings.ReplaceAll(w.Body.String(), "<wbr>", "") // It only lets a key wrap.
	if location := p.Header.Get("Location"); location != "" {
		return p.Get(location)
	}
	return p
}

var (
	links   = regexp.MustCompile(`(?s)<a .*?</a>`)
	forms   = regexp.MustCompile(`(?s)<form .*?</form>`)
	buttons = regexp.MustCompile(`(?s)<button.*?</button>`)
	markup  = regexp.MustCompile(`(<[^>]*>|\s)+`)
	inputs  = regexp.MustCompile(`<input [^>]*>`)
)

func attribute(element, name string) string {
	tag, _, _ := strings.Cut(element, ">")
	_, value, _ := strings.Cut(tag, " "+name+`="`)
	value, _, _ = strings.Cut(value, `"`)
	return html.UnescapeString(value)
}

func labelled(kind *regexp.Regexp, body, text string) string {
	for _, element := range kind.FindAllString(body, -1) {
		if strings.Contains(html.UnescapeString(element), ">"+text+"<") {
			return element
		}
	}
	return ""
}

// Click follows the link with this text.
func (p Page) Click(text string) Page {
	p.t.Helper()
	link := labelled(links, p.Body, text)
	if link == "" {
		p.t.Fatalf("no link %q in:\n%s", text, p.Body)
	}
	return p.Get(attribute(link, "href"))
}

// Press posts the form of the button with this text, with all its boxes ticked. Fields have the form "name=value".
func (p Page) Press(text string, fields ...string) Page {
	p.t.Helper()
	for _, form := range forms.FindAllString(p.Body, -1) {
		button := labelled(buttons, form, text)
		if button == "" {
			continue
		}
		values := url.Values{}
		for _, input := range append(inputs.FindAllString(form, -1), button) {
			values.Add(attribute(input, "name"), attribute(input, "value"))
		}
		for _, field := range fields {
			name, value, _ := strings.Cut(field, "=")
			values.Set(name, value)
		}
		return p.Send(http.MethodPost, cmp.Or(attribute(button, "formaction"), attribute(form, "action")), values)
	}
	p.t.Fatalf("no button %q in:\n%s", text, p.Body)
	return p
}

// Reads is [Page.Has] for the text without its markup. It also checks that the status is 200.
func (p Page) Reads(texts ...string) {
	p.t.Helper()
	Equal(p.t, "status of "+p.URL.String(), p.Status, http.StatusOK)
	p.Body = markup.ReplaceAllString(p.Body, " ")
	p.Has(texts...)
}

// Has checks that the page has these texts, in this order.
func (p Page) Has(texts ...string) Page {
	p.t.Helper()
	rest := html.UnescapeString(p.Body)
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			p.t.Fatalf("%s: want %q, got:\n%s", p.URL, text, p.Body)
		}
	}
	return p
}

// Lacks checks that the page does not have this text.
func (p Page) Lacks(text string) Page {
	p.t.Helper()
	if strings.Contains(html.UnescapeString(p.Body), text) {
		p.t.Errorf("%s: got %q, want none", p.URL, text)
	}
	return p
}

var references = regexp.MustCompile(`(?:href|src|action)="([^"]*)"`)

// Tour resolves a refund and redrives a dead letter without JavaScript. mount puts the console under the prefix.
// Every reference on the way must stay under that prefix.
func Tour(t *testing.T, prefix string, mount func(http.Handler) http.Handler) {
	synctest.Test(t, func(t *testing.T) {
		w := New(t)
		w.Unknown("order-17")
		w.Queue.Add("order-18")
		p := w.Tab("ann", All)
		p.site = mount(w.Console)
		see := func(next Page, texts ...string) {
			t.Helper()
			p = next.Has(texts...)
			checkReferences(p, prefix)
		}
		see(p.Get(prefix), "1 operation needs you")
		see(p.Click("order-17"), w.Record("order-17").DownstreamKeys("pay-back")[0])
		see(p.Press("Dark"), "<h1>order-17")
		see(p.Click(AllDone), "Unknown", "Afterwards", "Completed")
		see(p.Press("Resolve", "reason=re_91"), "Done")
		see(p.Click("Now"), "1 dead letter needs you")
		see(p.Press("Review"), "order-18", "It runs again")
		see(p.Click("order-18").Press("Show the body"), bodyPrefix+"order-18")
		see(p.Press("Preview the redrive").Press("Redrive", "reason=fixed"), "Done")
		see(p.Click("Decisions"), "Started a redrive", "fixed", "order-17", "Decided: completed", "ann", "re_91")
		see(p.Click("order-17"), "Completed")
		see(p.Click("Now"), "Nothing needs you")
		w.WantState(store.StateCompleted, "order-17")
		Equal(t, "redriven", strings.Join(w.Queue.Sent, " "), "order-18")
	})
}

func checkReferences(p Page, prefix string) {
	for _, match := range references.FindAllStringSubmatch(p.Body, -1) {
		target, err := p.URL.Parse(match[1])
		Must(p.t, err)
		if !strings.HasPrefix(target.String(), "http://localhost"+prefix+"/") {
			p.t.Errorf("%s refers to %s, want only URLs under %s/", p.URL, target, prefix)
		}
		if strings.Contains(target.Path, "/assets/") {
			Equal(p.t, target.Path, p.Get(match[1]).Status, http.StatusOK)
		}
	}
}
