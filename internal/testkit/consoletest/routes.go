package consoletest

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

type route struct{ method, path string }

// checkRoutes fails the test if a link or form on the page does not match a registered route. Its argument is the
// request that loaded the page.
//
// It probes with OPTIONS, which runs no handler: the router responds with the methods that the path allows.
func (p BrowserPage) checkRoutes(request *http.Request) {
	if !strings.HasPrefix(p.Header.Get("Content-Type"), "text/html") {
		return
	}
	for to := range p.referencedRoutes() {
		probe := httptest.NewRequestWithContext(request.Context(), http.MethodOptions, to.path, nil)
		probe.Host = request.Host
		probe.Header = request.Header
		response := httptest.NewRecorder()
		p.site.ServeHTTP(response, probe)
		if !strings.Contains(response.Header().Get("Allow"), to.method) {
			p.t.Errorf("%s refers to %s %s, which has no route", p.URL, to.method, to.path)
		}
	}
}

// referencedRoutes returns the targets of the page's links, forms and buttons, except for anchors and other sites.
func (p BrowserPage) referencedRoutes() map[route]bool {
	routes := map[route]bool{}
	add := func(method, ref string) {
		target, err := p.URL.Parse(ref)
		basetest.Must(p.t, err)
		if target.Host == p.URL.Host && !strings.HasPrefix(ref, "#") {
			routes[route{method, target.EscapedPath()}] = true
		}
	}
	for _, link := range links.FindAllString(p.Body, -1) {
		add(http.MethodGet, htmlAttribute(link, "href"))
	}
	for _, form := range forms.FindAllString(p.Body, -1) {
		method := cmp.Or(strings.ToUpper(htmlAttribute(form, "method")), http.MethodGet)
		if method == "DIALOG" { // Such a form closes its dialog without sending a request.
			continue
		}
		action := htmlAttribute(form, "action")
		add(method, action)
		for _, button := range buttons.FindAllString(form, -1) {
			add(method, cmp.Or(htmlAttribute(button, "formaction"), action))
		}
	}
	return routes
}
