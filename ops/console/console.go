package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"html/template"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/store"
)

// Config holds the settings of a [Console]. With only Client set, it is read-only and serves only this machine.
type Config struct {
	// Client gives access to records, the audit trail and queues. Without its AuditSink, users can only View. Required.
	Client *admin.Client
	// Scope limits the console to one tenant, one operation or both. Set it for users who may not see the others.
	//
	// The default is all records.
	Scope admin.Scope
	// Authenticate connects the console to your sign-in: it returns the name and permissions of a request's sender.
	// Always set it behind a proxy, whose requests can look local.
	//
	// It is called concurrently. An error is logged, and the request gets a 401.
	//
	// By default this machine's users may View.
	Authenticate func(*http.Request) (User, error)
	// Hosts are the names that browsers reach the console by, on any port. Other names are rejected with 421. Set it,
	// together with Authenticate, to serve other machines.
	//
	// The default is localhost and loopback addresses.
	Hosts []string
	// RequireApproval keeps one user's mistake from paying twice. Each decision or redrive that can pay again, and each
	// completion by hand, becomes a proposal. Another user with the Decide permission must approve it within an hour.
	// It needs Authenticate.
	//
	// The default is false.
	RequireApproval bool
	// Links returns links for an operation's page: to the provider, logs or a trace. It is called concurrently.
	// Everybody who may see the page sees them, so keep the result and the steps' ids out of them.
	//
	// The default is none.
	Links func(store.Record) []Link
	// Logger gets the errors of failed requests.
	//
	// The default is [slog.Default].
	Logger *slog.Logger
}

// A Link leads from an operation's page to another system.
type Link struct{ Text, URL string }

func (cfg Config) validate() error {
	var errs []error
	if cfg.Client == nil || cfg.Client.Dedupe == nil {
		errs = append(errs, errors.New("set Client and Client.Dedupe"))
	}
	if cfg.Authenticate == nil && (len(cfg.Hosts) > 0 || cfg.RequireApproval) {
		errs = append(errs, errors.New("set Authenticate: Hosts and RequireApproval need to know who is signed in"))
	}
	for _, host := range cfg.Hosts {
		if hostName(host) == "" || strings.ContainsAny(host, "/* ") {
			errs = append(errs, fmt.Errorf("%q in Hosts is no host name: write it like admin.example.com", host))
		}
	}
	if cfg.Client != nil {
		errs = append(errs, cfg.validateQueueRouting()...)
	}
	return errors.Join(errs...)
}

func (cfg Config) validateQueueRouting() (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(cfg.Client.Routing)) {
		if cfg.Client.Queues[name] == nil {
			errs = append(errs, fmt.Errorf("the name %q is in Client.Routing: use it in Client.Queues too", name))
		} else if err := triage.CheckRouting(cfg.routingOf(name)); err != nil {
			errs = append(errs, fmt.Errorf("the Routing of %q: %w", name, err))
		}
	}
	return errs
}

func (cfg Config) routingOf(queue string) triage.OperationRouting {
	routing := cfg.Client.Routing[queue]
	if len(routing.Operations) == 0 {
		routing.Operations = []string{queue}
	}
	return triage.OperationRouting(routing)
}

// A Console is the web UI in which operators resolve stuck operations and redrive dead letters. It is an [http.Handler]
// that works under any prefix. It is safe for concurrent use.
//
// Invariants:
//   - Host, origin, user and permission are checked before a request reads anything but the assets.
//   - A GET never scans the table, receives a message, or writes a record or an audit entry.
//   - A form names each record with the revision that the user saw, so it cannot act on one that has changed.
//   - A restart forgets proposals, reports and which dead letters are held. It loses no message and no decision.
type Console struct {
	cfg       Config
	client    triage.Client
	mux       http.ServeMux
	csrf      http.CrossOriginProtection
	templates *template.Template
	session   *localLoginSession // nil unless Serve runs the console

	watcher    backlogPoller
	activity   recentOutcomesCache
	scanner    keyHashScanner
	dlqBatches map[string]*receivedDLQBatch // by the queue's name
	keysByHash boundedCache[dedupe.Key]     // by hash, because audit entries have only the hash
	reports    boundedCache[actionReport]
	proposals  boundedCache[approvalProposal] // by the key's hash, or by a dead letter's proposalID

	decideMu sync.Mutex   // If two operators decide at once, the loser waits here, to be told who was faster.
	closeMu  sync.RWMutex // Requests share this lock, so that Close can wait for them.
	closed   bool
}

// New builds a console. It makes no calls. The error names every wrong setting.
func New(cfg Config) (*Console, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("console: %w", err)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	client := triage.Client{Dedupe: cfg.Client.Dedupe, AuditSink: cfg.Client.AuditSink, OmitFlags: true}
	c := &Console{cfg: cfg, client: client, dlqBatches: map[string]*receivedDLQBatch{}}
	pages, err := c.parsePageTemplates()
	if err != nil {
		return nil, fmt.Errorf("console: %w", err)
	}
	c.templates = pages
	c.watcher = backlogPoller{client: c.client, queuesByName: cfg.Client.Queues, scope: triage.Scope(cfg.Scope)}
	for _, name := range slices.Sorted(maps.Keys(cfg.Client.Queues)) {
		routing := cfg.routingOf(name)
		if cfg.Scope.Operation != "" && !slices.Contains(routing.Operations, cfg.Scope.Operation) {
			continue
		}
		c.dlqBatches[name] = &receivedDLQBatch{queue: name, routing: routing}
		shared := cfg.Scope.Tenant != "" || cfg.Scope.Operation != "" && len(routing.Operations) > 1
		// A queue's message counts include tenants and operations outside the Scope, so hide them from remote users.
		// Without Hosts the console serves this machine, whose user can ask the broker anyway.
		c.watcher.queues = append(c.watcher.queues, watchedQueue{name: name, hideCounts: shared && len(cfg.Hosts) > 0})
	}
	c.mux.HandleFunc("GET /assets/{file}", serveAsset)
	for _, r := range c.endpoints() {
		c.mux.Handle(r.pattern, c.withAccessCheck(r))
	}
	return c, nil
}

// Close waits for requests in progress, stops a running scan and releases all held dead letters. ctx limits only the
// release. Later requests are rejected with 503.
func (c *Console) Close(ctx context.Context) error {
	c.closeMu.Lock()
	defer c.closeMu.Unlock()
	c.closed = true
	c.scanner.stop()
	var errs []error
	for _, dlq := range c.dlqBatches {
		dlq.mu.Lock()
		errs = append(errs, dlq.release(ctx))
		dlq.mu.Unlock()
	}
	return errors.Join(errs...)
}

// Serve runs a console for the user of this machine until ctx ends. addr must be a loopback address, such as
// "127.0.0.1:0". Serve passes ready the URL to open, which signs in one browser and then stops working.
//
// To serve other users, mount [New] behind your own sign-in.
func Serve(ctx context.Context, addr string, cfg Config, ready func(url string)) error {
	if !isLoopback(hostName(addr)) {
		return fmt.Errorf("console: %q is not a loopback address: use 127.0.0.1:PORT, and reach it with ssh -L", addr)
	}
	c, err := New(cfg)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("console: %w", err)
	}
	c.session = &localLoginSession{
		pathPrefix: "/" + strings.ToLower(rand.Text()[:12]), token: rand.Text(), cookie: rand.Text(),
	}
	server := &http.Server{Handler: http.StripPrefix(c.session.pathPrefix, c), ReadHeaderTimeout: readTimeout}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	ready("http://" + listener.Addr().String() + c.session.pathPrefix + "/?token=" + c.session.token)
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	// Close waits for decisions in progress. Shutdown would also wait for a browser's spare connections.
	return errors.Join(err, c.Close(context.WithoutCancel(ctx)), server.Close())
}

const sessionCookie = "claimonce-session"

// A localLoginSession keeps out the machine's other users, who can reach a loopback port too.
type localLoginSession struct {
	// Browsers send a cookie to every port of its host (RFC 6265, section 8.5). A random path keeps ours from other
	// local servers, and lets two consoles run side by side.
	pathPrefix    string
	token, cookie string
	tokenUsed     atomic.Bool
}

// authenticate accepts the session's cookie, or exchanges the unused token for it.
func (s *localLoginSession) authenticate(w http.ResponseWriter, r *http.Request) bool {
	if cookie, err := r.Cookie(sessionCookie); err == nil && constantTimeEqual(cookie.Value, s.cookie) {
		return true
	}
	if !constantTimeEqual(r.URL.Query().Get("token"), s.token) || s.tokenUsed.Swap(true) {
		return false
	}
	setCookie(w, sessionCookie, s.cookie, s.pathPrefix, 0)
	return true
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

func setCookie(w http.ResponseWriter, name, value, path string, seconds int) {
	http.SetCookie(w, &http.Cookie{ //nolint:gosec // A loopback address has no TLS, so the cookie cannot be Secure.
		Name: name, Value: value, Path: path, MaxAge: seconds, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	})
}
