package console

import (
	"bytes"
	"cmp"
	"context"
	"embed"
	"errors"
	"html/template"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
)

const (
	readTimeout  = 8 * time.Second // less than the script waits for a refresh
	writeTimeout = 2 * time.Minute
	maxForm      = 1 << 20 // bytes
)

// An endpoint is a URL of the console, with the right that it needs.
type endpoint struct {
	pattern string
	needs   Rights
	handle  func(context.Context, visit) (page, error)
}

// endpoints is the only place that grants access. All paths have one segment, so relative links work on every page.
func (c *Console) endpoints() []endpoint {
	return []endpoint{
		{"GET /{$}", See, c.showNow},
		{"GET /operation", See, c.showOperation},
		{"GET /work", See, c.showWork},
		{"GET /history", See, c.showHistory},
		{"GET /search", See, c.search},
		{"GET /scan", See, c.showScan},
		{"GET /letters", See, c.showLetters},
		{"GET /letter", See, c.withTray(c.showLetter)},
		{"GET /decisions", See, c.showDecisions},
		{"GET /report", See, c.showReport},
		{"POST /theme", See, setTheme},
		{"POST /result", SeeResults, c.showResult},
		{"POST /body", SeeBodies, c.withTray(c.showBody)},
		{"GET /preview-decide", Decide, c.previewDecision},
		{"POST /preview-decide", Decide, c.previewDecision}, // A hundred keys do not fit into a URL.
		{"POST /decide", Decide, c.decide},
		{"POST /approve", Decide, c.approve},
		{"POST /reject", Decide, c.reject},
		{"POST /scan", Decide, c.startScan},
		{"POST /stop-scan", Decide, c.stopScan},
		{"POST /look", Redrive, c.withTray(c.lookAtLetters)},
		{"POST /find-letter", Redrive, c.findLetter},
		{"POST /hand-back", Redrive, c.withTray(c.handBack)},
		{"POST /preview-redrive", Redrive, c.withTray(c.previewRedrive)},
		{"POST /redrive", Redrive, c.withTray(c.redrive)},
	}
}

// A visit is a request that has passed all checks.
type visit struct {
	Person
	form url.Values
}

func (v visit) field(name string) string { return strings.TrimSpace(v.form.Get(name)) }

// A statusError is a request's own fault, in words for the person.
type statusError struct {
	status int
	text   string
}

func (e statusError) Error() string { return e.text }

func (c *Console) guarded(e endpoint) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		var p page
		v, err := c.check(r, e.needs)
		if err == nil {
			p, err = c.run(r, e, v)
		}
		if err != nil {
			p = c.errorPage(r.Context(), err)
		}
		c.render(w, r, v.Person, p)
	}
}

func (c *Console) check(r *http.Request, needs Rights) (visit, error) {
	person, err := c.identify(r)
	if err != nil {
		c.cfg.Logger.WarnContext(r.Context(), "console: request refused", "err", err)
		return visit{}, statusError{http.StatusUnauthorized, "You are not signed in."}
	}
	if !person.may(See | needs) {
		err = statusError{http.StatusForbidden, "You lack the right to do this. Nothing was changed."}
	} else if r.ParseForm() != nil {
		err = statusError{http.StatusBadRequest, "The form is damaged or too large. Nothing was changed."}
	}
	return visit{person, r.Form}, err
}

func (c *Console) run(r *http.Request, e endpoint, v visit) (page, error) {
	c.serving.RLock()
	defer c.serving.RUnlock()
	if c.closed {
		return page{}, statusError{http.StatusServiceUnavailable, "The console has stopped."}
	}
	timeout := readTimeout
	if r.Method == http.MethodPost {
		timeout = writeTimeout
	}
	// A closed tab must not cut off a decision, or a look that other tabs share.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), timeout)
	defer cancel()
	return e.handle(ctx, v)
}

func (c *Console) errorPage(ctx context.Context, err error) page {
	p := page{template: "error", Title: "That did not work", status: http.StatusBadGateway, Data: err.Error()}
	if known, ok := errors.AsType[statusError](err); ok {
		p.status = known.status
	} else if errors.Is(err, admin.ErrNotFound) {
		p.status = http.StatusNotFound
		p.Title = "No such operation"
	} else {
		c.cfg.Logger.ErrorContext(ctx, "console: request failed", "err", err)
	}
	return p
}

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
	Scope                       admin.Scope
	MayDecide, MayRedrive       bool
	MaySeeResults, MaySeeBodies bool
	HidesTableSize              bool
}

const themeCookie = "claimonce-theme"

// serveAsset needs no sign-in. An escaped slash gets past the pattern, so it serves only names that it finds.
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
		"state": stateLabel, "step": stepLabel, "item": itemOf, "link": linkTo, "verb": verbLabel,
		"since": time.Since, "until": time.Until, "took": took, "spelled": spelled, "parts": keyParts,
		"visible": visible, "reason": engine.WithoutDecoderError,
		"seconds": func(d time.Duration) int { return int(d.Seconds()) },
	}).ParseFS(files, "pages/*.html")
}

func (c *Console) render(w http.ResponseWriter, r *http.Request, who Person, p page) {
	if p.theme != "" {
		const aYear = 365 * 24 * 60 * 60 // seconds
		setCookie(w, themeCookie, p.theme, "", aYear)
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
		f.Scope = admin.Scope(c.cfg.Scope)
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
