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
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/triage"
)

const (
	readTimeout  = 8 * time.Second // shorter than the refresh timeout in console.js
	writeTimeout = 2 * time.Minute
	maxFormBytes = 1 << 20
)

// An endpoint is a console route and the permissions that it requires.
type endpoint struct {
	pattern     string
	permissions Permissions
	handle      func(context.Context, authorizedRequest) (pageResponse, error)
}

// endpoints lists the routes, and is the only place that defines their required permissions. Every path has a single
// segment so that the same relative links work on every page.
func (c *Console) endpoints() []endpoint {
	return []endpoint{
		{"GET /{$}", View, c.showOverview},
		{"GET /operation", View, c.showOperation},
		{"GET /activity", View, c.showRecentOutcomes},
		{"GET /history", View, c.showHistory},
		{"GET /search", View, c.search},
		{"GET /scan", View, c.showScan},
		{"GET /deadletters", View, c.showDeadLetters},
		{"GET /deadletter", View, c.withDLQBatch(c.showDeadLetter)},
		{"GET /decisions", View, c.showDecisions},
		{"GET /report", View, c.showActionReport},
		{"GET /proposals", View, c.showProposals},
		{"POST /withdraw", View, c.withdrawProposal},
		{"POST /theme", View, setTheme},
		{"POST /result", ViewResults, c.showResult},
		{"POST /body", ViewBodies, c.withDLQBatch(c.showMessageBody)},
		{"GET /preview-decide", Decide, c.showPreview(pathDecide, c.planDecision)},
		{"POST /preview-decide", Decide, c.openPreview(pathDecide)},
		{"POST /decide", Decide, c.submitDecision},
		{"POST /approve", Decide, c.approveProposal},
		{"POST /reject", Decide, c.rejectProposal},
		{"POST /scan", Decide, c.startScan},
		{"POST /stop-scan", Decide, c.stopScan},
		{"POST /poll", Redrive, c.withDLQBatch(c.receiveDeadLetters)},
		{"POST /find-deadletter", Redrive, c.previewOperationRedrive},
		{"POST /release", Redrive, c.withDLQBatch(c.releaseDeadLetters)},
		{"GET /preview-redrive", Redrive, c.showPreview(pathRedrive, c.planCurrentRedrive)},
		{"POST /preview-redrive", Redrive, c.openPreview(pathRedrive)},
		{"POST /redrive", Redrive, c.withDLQBatch(c.redrive)},
	}
}

// An authorizedRequest is an HTTP request that has passed the authentication and permission checks.
type authorizedRequest struct {
	User
	form url.Values
}

func (req authorizedRequest) formValue(name string) string {
	return strings.TrimSpace(req.form.Get(name))
}

// An httpStatusError is an error with an HTTP status code and a message to show to the user.
type httpStatusError struct {
	status int
	text   string
}

func (e httpStatusError) Error() string { return e.text }

func (c *Console) withAccessCheck(e endpoint) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
		var p pageResponse
		req, err := c.authorize(r, e.permissions)
		if err == nil {
			p, err = c.runEndpoint(r, e, req)
		}
		if err != nil {
			p = c.errorPage(r.Context(), err)
		}
		c.render(w, r, req.User, p)
	}
}

func (c *Console) authorize(r *http.Request, required Permissions) (authorizedRequest, error) {
	user, err := c.authenticate(r)
	if err != nil {
		c.cfg.Logger.WarnContext(r.Context(), "console: request rejected", "err", err)
		return authorizedRequest{}, httpStatusError{http.StatusUnauthorized, "You are not signed in."}
	}
	if !user.can(View | required) {
		err = httpStatusError{http.StatusForbidden, "You do not have permission to do this. Nothing was changed."}
	} else if r.ParseForm() != nil {
		err = httpStatusError{http.StatusBadRequest, "The form is malformed or too large. Nothing was changed."}
	}
	return authorizedRequest{user, r.Form}, err
}

func (c *Console) runEndpoint(r *http.Request, e endpoint, req authorizedRequest) (pageResponse, error) {
	c.closeMu.RLock()
	defer c.closeMu.RUnlock()
	if c.closed {
		return pageResponse{}, httpStatusError{http.StatusServiceUnavailable, "The console has stopped."}
	}
	timeout := readTimeout
	if r.Method == http.MethodPost {
		timeout = writeTimeout
	}
	// Closing a tab must not cancel a decision in progress or a poll that other tabs share.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), timeout)
	defer cancel()
	return e.handle(ctx, req)
}

func (c *Console) errorPage(ctx context.Context, err error) pageResponse {
	p := pageResponse{template: "error", Title: "That did not work", status: http.StatusBadGateway, Data: err.Error()}
	if statusErr, ok := errors.AsType[httpStatusError](err); ok {
		p.status = statusErr.status
	} else if errors.Is(err, triage.ErrNotFound) {
		p.status = http.StatusNotFound
		p.Title = "No record was found"
	} else {
		c.cfg.Logger.ErrorContext(ctx, "console: request failed", "err", err)
	}
	return p
}

//go:embed assets pages
var embeddedFiles embed.FS

// A pageResponse is a handler's response: a template with its data, or a redirect.
type pageResponse struct {
	template string
	Title    string
	Data     any
	Notice   string // a warning to show above the page
	status   int    // default 200
	getURL   string // if the page can answer a POST, the URL that shows it without repeating the POST

	OperationURL string // the operation that an error page is about, or ""

	redirectTo string
	theme      string // if set, saved in the theme cookie
}

// layoutData is the data passed to every page template.
type layoutData struct {
	pageResponse
	Tab, Theme, CurrentURL, UserName string
	LoadedAt                         time.Time
	Scope                            triage.Scope
	CanDecide, CanRedrive            bool
	CanViewResults, CanViewBodies    bool
	HidesTableSize                   bool
	ReplacesURL                      bool // The browser should remember CurrentURL instead of the POST.
}

const themeCookie = "claimonce-theme"

// serveAsset serves a static asset without authentication. The route also matches names with an escaped slash, such as
// "..%2Fpages", so the name is validated to keep the request inside the assets directory.
func serveAsset(w http.ResponseWriter, r *http.Request) {
	name := "assets/" + r.PathValue("file")
	if _, err := fs.Stat(embeddedFiles, name); err != nil { // Stat rejects "." and ".." in a name.
		http.NotFound(w, r)
		return
	}
	http.ServeFileFS(w, r, embeddedFiles, name) //nolint:gosec // Stat has checked the name.
}

func (c *Console) parsePageTemplates() (*template.Template, error) {
	return template.New("").Funcs(template.FuncMap{
		"ago": formatAgo, "span": formatDuration, "number": formatNumber[int], "depth": formatNumber[int64],
		"sentence": capitalize, "completed": triage.CompletedSteps,
		"state": planStateBadge, "step": stepBadge, "item": c.rowIDOf, "link": operationURL, "verb": actionLabel,
		"since": time.Since, "until": time.Until, "took": formatElapsed, "spelled": humanizeCode,
		"parts": splitKeyForLineWrap, "unhyphenated": triage.WithoutHyphens,
		"visible": escapeInvisible, "reason": engine.RedactDecodeError, "wait": c.client.DescribeWait,
		"seconds": func(d time.Duration) int { return int(d.Seconds()) },
	}).ParseFS(embeddedFiles, "pages/*.html")
}

func (c *Console) render(w http.ResponseWriter, r *http.Request, user User, p pageResponse) {
	if p.theme != "" {
		const oneYear = 365 * 24 * 60 * 60 // seconds
		setCookie(w, themeCookie, p.theme, "", oneYear)
	}
	if p.redirectTo != "" {
		redirect(w, p.redirectTo)
		return
	}
	data := layoutData{
		pageResponse: p, Tab: p.template, Theme: "auto", UserName: user.Name, LoadedAt: time.Now(),
		CanDecide: user.can(Decide), CanRedrive: user.can(Redrive),
		CanViewResults: user.can(ViewResults), CanViewBodies: user.can(ViewBodies),
		HidesTableSize: c.mustHideTableSize(),
	}
	if user.can(View) {
		data.Scope = triage.Scope(c.cfg.Scope)
	}
	if cookie, err := r.Cookie(themeCookie); err == nil {
		data.Theme = cookie.Value
	}
	data.CurrentURL = p.getURL
	data.ReplacesURL = r.Method != http.MethodGet && p.getURL != ""
	if r.Method == http.MethodGet {
		data.CurrentURL = strings.TrimPrefix(r.URL.RequestURI(), "/")
	}
	var body bytes.Buffer
	if err := c.templates.ExecuteTemplate(&body, p.template+".html", data); err != nil {
		c.cfg.Logger.ErrorContext(r.Context(), "console: failed to render page", "err", err)
		http.Error(w, "The page could not be rendered. See the console's log.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(cmp.Or(p.status, http.StatusOK))
	_, _ = io.WriteString(w, escapeBidi(body.String())) // An error only means that the browser disconnected.
}

func setTheme(_ context.Context, req authorizedRequest) (pageResponse, error) {
	// The "./" prefix prevents a redirect to another host.
	return pageResponse{theme: url.QueryEscape(req.formValue("theme")), redirectTo: "./" + req.formValue("back")}, nil
}

// operationURL returns the relative URL of an operation's page. The key goes in the query string because routers and
// proxies rewrite slashes, dots and escapes in paths.
func operationURL(key dedupe.Key) string { return "operation?id=" + url.QueryEscape(key.StoreID()) }
