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

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// A BrowserPage is a page loaded in a simulated browser without JavaScript. Methods that navigate return the new page
// and leave the receiver unchanged.
type BrowserPage struct {
	Status int
	Body   string
	Header http.Header
	URL    *url.URL

	t    testing.TB
	site http.Handler
	user console.User
}

// NewTab returns a blank browser tab that sends its requests to site. It calls the handler directly rather than over a
// socket, so it works with a fake clock.
func NewTab(t testing.TB, site http.Handler) BrowserPage {
	return BrowserPage{URL: &url.URL{Scheme: "http", Host: "localhost", Path: "/"}, t: t, site: site}
}

// NewTab returns a blank browser tab that is signed in to the console with the given user name and permissions.
func (h *Harness) NewTab(name string, permissions console.Permissions) BrowserPage {
	p := NewTab(h.t, h.Console)
	p.user = console.User{Name: name, Permissions: permissions}
	return p
}

// OpenPage opens a page as the user "ann", who has all permissions.
func (h *Harness) OpenPage(ref string) BrowserPage { return h.NewTab("ann", AllPermissions).Get(ref) }

// AsUser returns a copy of the page that sends its requests as the named user, with the same permissions.
func (p BrowserPage) AsUser(name string) BrowserPage {
	p.user.Name = name
	return p
}

// Via returns a copy of the page that sends its requests to another console, as a load balancer might.
func (p BrowserPage) Via(site http.Handler) BrowserPage {
	p.site = site
	return p
}

// Get opens a URL relative to the page.
func (p BrowserPage) Get(ref string) BrowserPage { return p.SendRequest(http.MethodGet, ref, nil) }

// Reload gets the page's URL again, as the Back button does for a page that may not be cached.
func (p BrowserPage) Reload() BrowserPage { return p.Get(p.URL.String()) }

// SendRequest sends a request, follows redirects, and checks that every link and form on the resulting page points to a
// registered route.
func (p BrowserPage) SendRequest(method, ref string, form url.Values, changes ...func(*http.Request)) BrowserPage {
	target, err := p.URL.Parse(ref)
	basetest.Must(p.t, err)
	ctx := context.WithValue(p.t.Context(), userContextKey{}, p.user)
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
	p.Body = strings.ReplaceAll(w.Body.String(), "<wbr>", "") // These tags only allow long keys to wrap.
	if location := p.Header.Get("Location"); location != "" {
		return p.Get(location)
	}
	p.checkRoutes(r)
	return p
}

var (
	links   = regexp.MustCompile(`(?s)<a .*?</a>`)
	forms   = regexp.MustCompile(`(?s)<form .*?</form>`)
	buttons = regexp.MustCompile(`(?s)<button.*?</button>`)
	markup  = regexp.MustCompile(`(<[^>]*>|\s)+`)
	inputs  = regexp.MustCompile(`<input [^>]*>`)
)

func htmlAttribute(element, name string) string {
	tag, _, _ := strings.Cut(element, ">")
	_, value, _ := strings.Cut(tag, " "+name+`="`)
	value, _, _ = strings.Cut(value, `"`)
	return html.UnescapeString(value)
}

func findByLabel(kind *regexp.Regexp, body, text string) string {
	for _, element := range kind.FindAllString(body, -1) {
		if strings.Contains(html.UnescapeString(element), ">"+text+"<") {
			return element
		}
	}
	return ""
}

// Click follows the link with the given text.
func (p BrowserPage) Click(text string) BrowserPage {
	p.t.Helper()
	link := findByLabel(links, p.Body, text)
	if link == "" {
		p.t.Fatalf("no link %q in:\n%s", text, p.Body)
	}
	return p.Get(htmlAttribute(link, "href"))
}

// Submit clicks the button with the given text, posting its form with every checkbox checked. Each of the fields sets a
// form value and is written as "name=value".
func (p BrowserPage) Submit(text string, fields ...string) BrowserPage {
	p.t.Helper()
	for _, form := range forms.FindAllString(p.Body, -1) {
		if button := findByLabel(buttons, form, text); button != "" {
			return p.post(form, button, fields)
		}
	}
	p.t.Fatalf("no button %q in:\n%s", text, p.Body)
	return p
}

// PressEnter is like [BrowserPage.Submit], but presses Enter in the named input, which clicks its form's first button.
func (p BrowserPage) PressEnter(input string, fields ...string) BrowserPage {
	p.t.Helper()
	for _, form := range forms.FindAllString(p.Body, -1) {
		if strings.Contains(form, ` name="`+input+`"`) {
			return p.post(form, buttons.FindString(form), fields)
		}
	}
	p.t.Fatalf("no input %q in:\n%s", input, p.Body)
	return p
}

func (p BrowserPage) post(form, button string, fields []string) BrowserPage {
	values := url.Values{}
	for _, input := range append(inputs.FindAllString(form, -1), button) {
		values.Add(htmlAttribute(input, "name"), htmlAttribute(input, "value"))
	}
	for _, field := range fields {
		name, value, _ := strings.Cut(field, "=")
		values.Set(name, value)
	}
	action := cmp.Or(htmlAttribute(button, "formaction"), htmlAttribute(form, "action"))
	return p.SendRequest(http.MethodPost, action, values)
}

// WantText is like [BrowserPage.WantHTML], but strips the HTML tags first. It also checks that the status is 200.
func (p BrowserPage) WantText(texts ...string) {
	p.t.Helper()
	basetest.WantEqual(p.t, "status of "+p.URL.String(), p.Status, http.StatusOK)
	p.Body = markup.ReplaceAllString(p.Body, " ")
	p.WantHTML(texts...)
}

// WantHTML checks that the page's HTML contains the given strings in order.
func (p BrowserPage) WantHTML(texts ...string) BrowserPage {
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

// randomID matches revisions, row IDs and other tokens, which have at least 128 bits in base32 or base64.
var randomID = regexp.MustCompile(`[\w-]{22,}`)

// WantAbsent checks that the page does not contain the given text. A short text such as "IBAN" is ignored inside a
// random ID, where it can appear by chance.
func (p BrowserPage) WantAbsent(text string) BrowserPage {
	p.t.Helper()
	const maxShortText = 6
	body := html.UnescapeString(p.Body)
	if len(text) <= maxShortText {
		body = randomID.ReplaceAllString(body, "…")
	}
	if strings.Contains(body, text) {
		p.t.Errorf("%s: page unexpectedly contains %q", p.URL, text)
	}
	return p
}

var references = regexp.MustCompile(`(?:href|src|action)="([^"]*)"`)

// RunSmokeTest uses the console without JavaScript to resolve a refund and redrive a dead letter. The mount function
// must serve the console under prefix. The test fails if a page refers to a URL outside that prefix.
func RunSmokeTest(t *testing.T, prefix string, mount func(http.Handler) http.Handler) {
	synctest.Test(t, func(t *testing.T) {
		h := New(t)
		h.AddUnknownRefunds("order-17")
		h.Queue.AddDeadLetters("order-18")
		p := h.NewTab("ann", AllPermissions)
		p.site = mount(h.Console)
		see := func(next BrowserPage, texts ...string) {
			t.Helper()
			p = next.WantHTML(texts...)
			checkPageLinks(p, prefix)
		}
		see(p.Get(prefix), "1 operation needs you")
		see(p.Click("order-17"), h.LoadRecord("order-17").DownstreamKeys("pay-back")[0])
		see(p.Submit("Dark"), "<h1>order-17")
		see(p.Click(CompleteAllLabel), "Unknown", "Afterwards", "Completed")
		see(p.Submit("Resolve", "reason=re_91"), "Done")
		see(p.Click("Overview"), "1 dead letter needs you")
		see(p.Submit("Poll for messages"), "order-18", "It runs again")
		see(p.Click("order-18").Submit("Show the body"), bodyPrefix+"order-18")
		see(p.Submit("Preview the redrive").Submit("Redrive", "reason=fixed"), "Done")
		see(p.Click("Decisions"), "Redrove the message", "fixed", "order-17", "Resolved", "ann", "re_91")
		see(p.Click("order-17"), "Completed")
		see(p.Click("Overview"), "Nothing needs you")
		h.WantState(store.StateCompleted, "order-17")
		basetest.WantEqual(t, "redriven", strings.Join(h.Queue.Sent, " "), "order-18")
	})
}

func checkPageLinks(p BrowserPage, prefix string) {
	for _, match := range references.FindAllStringSubmatch(p.Body, -1) {
		target, err := p.URL.Parse(match[1])
		basetest.Must(p.t, err)
		if !strings.HasPrefix(target.String(), "http://localhost"+prefix+"/") {
			p.t.Errorf("%s refers to %s, want only URLs under %s/", p.URL, target, prefix)
		}
		if strings.Contains(target.Path, "/assets/") {
			basetest.WantEqual(p.t, target.Path, p.Get(match[1]).Status, http.StatusOK)
		}
	}
}
