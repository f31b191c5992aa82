package console

import (
	"bytes"
	"cmp"
	"context"
	"embed"
	"html/template"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/operator"
)

//go:embed assets pages
var files embed.FS

// A page is a handler's answer: a template with its data, or a redirect.
type page struct {
	template string
	Title    string
	Data     any
	status   int // default 200

	location string
	theme    string // a theme to remember
}

// A frame is what templates see.
type frame struct {
	page
	Tab, Theme, Here, Person    string
	Loaded                      time.Time
	Scope                       operator.Scope
	MayDecide, MayRedrive       bool
	MaySeeResults, MaySeeBodies bool
	HidesTableSize              bool
}

const themeCookie = "claimonce-theme"

// serveAsset needs no sign-in. An escaped slash gets past the route's pattern, so it serves only names that it finds.
func serveAsset(w http.ResponseWriter, r *http.Request) {
	name := "assets/" + r.PathValue("file")
	if _, err := fs.Stat(files, name); err != nil { // Stat refuses "." and ".." in a name.
		http.NotFound(w, r)
		return
	}
	http.ServeFileFS(w, r, files, name) //nolint:gosec // Stat has checked the name.
}

func parsePages() (*template.Template, error) {
	return template.New("").Funcs(template.FuncMap{
		"ago": ago, "span": span, "number": number[int], "depth": number[int64], "sentence": sentence,
		"state": stateLabel, "step": stepLabel, "item": itemOf, "link": linkTo,
		"since": time.Since, "until": time.Until, "took": took, "spelled": spelled, "parts": keyParts,
		"visible": visible, "reason": engine.WithoutDecoderError,
		"seconds": func(d time.Duration) int { return int(d.Seconds()) },
	}).ParseFS(files, "pages/*.html")
}

func (c *Console) render(w http.ResponseWriter, r *http.Request, who Person, p page) {
	if p.theme != "" {
		setCookie(w, themeCookie, p.theme, "", 365*24*60*60)
	}
	if p.location != "" {
		redirect(w, p.location)
		return
	}
	f := frame{
		page: p, Tab: p.template, Theme: "auto", Person: who.Name, Loaded: time.Now(),
		MayDecide: who.may(Decide), MayRedrive: who.may(Redrive),
		MaySeeResults: who.may(SeeResults), MaySeeBodies: who.may(SeeBodies),
		HidesTableSize: c.hidesTableSize(),
	}
	if who.may(See) {
		f.Scope = c.cfg.Scope
	}
	if cookie, err := r.Cookie(themeCookie); err == nil {
		f.Theme = cookie.Value
	}
	if r.Method == http.MethodGet {
		f.Here = strings.TrimPrefix(r.URL.RequestURI(), "/")
	}
	var body bytes.Buffer
	if err := c.pages.ExecuteTemplate(&body, p.template+".html", f); err != nil {
		c.cfg.Logger.ErrorContext(r.Context(), "console: page failed", "err", err)
		http.Error(w, "The page could not be drawn. See the console's log.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(cmp.Or(p.status, http.StatusOK))
	_, _ = io.WriteString(w, withoutBidi(body.String())) // An error means that the browser has gone.
}

func setTheme(_ context.Context, v visit) (page, error) {
	// The dot keeps the redirect on this host.
	return page{theme: url.QueryEscape(v.field("theme")), location: "./" + v.field("back")}, nil
}

// linkTo puts the key into the query, because routers and proxies rewrite slashes, dots and escapes in paths.
func linkTo(key dedupe.Key) string { return "operation?id=" + url.QueryEscape(key.StoreID()) }
