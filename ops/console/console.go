package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"html/template"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// Config holds the settings of a [Console]. With only Desk set, the console is read-only and serves only this machine.
type Config struct {
	// Desk gives access to records, the audit trail and queues. It is required. Without its Trail, people can only See.
	Desk *operator.Desk
	// Scope limits the console to one tenant, one operation or both. Default: all records.
	Scope operator.Scope
	// Who identifies the sender of a request. It is called concurrently. An error is logged and answered with 401.
	// Always set Who behind a proxy, whose requests can look local.
	Who func(*http.Request) (Person, error)
	// Hosts are the names that browsers reach the console by, on any port. Other names are answered with 421.
	// Hosts needs Who. Default: localhost and loopback addresses.
	Hosts []string
	// SecondPerson turns each decision or redrive that can pay again or skip a step into a proposal. Another person
	// with the right Decide must approve it within an hour. SecondPerson needs Who.
	SecondPerson bool
	// Links returns links for an operation's page: to the provider, logs or a trace. It is called concurrently.
	// Everybody who may see the page sees them, so keep the result and the steps' ids out of them.
	Links func(store.Record) []Link
	// Logger is told of failed requests. Default: [slog.Default].
	Logger *slog.Logger
}

// A Link leads from an operation's page to another system.
type Link struct{ Text, URL string }

func (cfg Config) validate() error {
	var errs []error
	if cfg.Desk == nil || cfg.Desk.Ledger == nil {
		errs = append(errs, errors.New("set Desk and its Ledger"))
	}
	if cfg.Who == nil && (len(cfg.Hosts) > 0 || cfg.SecondPerson) {
		errs = append(errs, errors.New("set Who: Hosts and SecondPerson need to know who is signed in"))
	}
	for _, host := range cfg.Hosts {
		if hostName(host) == "" || strings.ContainsAny(host, "/* ") {
			errs = append(errs, fmt.Errorf("%q in Hosts is no host name: write it like admin.example.com", host))
		}
	}
	if cfg.Desk != nil {
		errs = append(errs, cfg.routingProblems()...)
	}
	return errors.Join(errs...)
}

func (cfg Config) routingProblems() (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(cfg.Desk.Routing)) {
		if cfg.Desk.Queues[name] == nil {
			errs = append(errs, fmt.Errorf("the name %q is in Desk.Routing: use it in Desk.Queues too", name))
		} else if err := cfg.routingOf(name).Validate(); err != nil {
			errs = append(errs, fmt.Errorf("the Routing of %q: %w", name, err))
		}
	}
	return errs
}

func (cfg Config) routingOf(queue string) operator.Routing {
	routing := cfg.Desk.Routing[queue]
	if len(routing.Operations) == 0 {
		routing.Operations = []string{queue}
	}
	return routing
}

// A Console is an [http.Handler] that works under any prefix. It is safe for concurrent use.
type Console struct {
	cfg     Config
	desk    oncall.Desk
	mux     http.ServeMux
	origins http.CrossOriginProtection
	pages   *template.Template
	session *session // nil unless Serve runs the console

	watcher   watcher
	work      workCache
	scanner   scanner
	trays     map[string]*tray   // by the queue's name
	keys      recent[dedupe.Key] // by hash, because audit entries have only the hash
	reports   recent[report]
	proposals recent[proposal] // by the key's hash, or by a letter's proposalID

	deciding sync.Mutex   // The loser of a race waits here until the winner's name is in the audit trail.
	serving  sync.RWMutex // Requests share this lock, so that Close can wait for them.
	closed   bool
}

// New builds a console. It makes no calls. The error names every wrong setting.
func New(cfg Config) (*Console, error) {
	pages, err := parsePages()
	if err := errors.Join(err, cfg.validate()); err != nil {
		return nil, fmt.Errorf("console: %w", err)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	c := &Console{cfg: cfg, desk: oncall.Desk{Desk: cfg.Desk}, pages: pages, trays: map[string]*tray{}}
	c.watcher = watcher{desk: c.desk, scope: cfg.Scope}
	for _, name := range slices.Sorted(maps.Keys(cfg.Desk.Queues)) {
		routing := cfg.routingOf(name)
		if cfg.Scope.Operation != "" && !slices.Contains(routing.Operations, cfg.Scope.Operation) {
			continue
		}
		c.trays[name] = &tray{queue: name, routing: routing}
		shared := cfg.Scope.Tenant != "" || cfg.Scope.Operation != "" && len(routing.Operations) > 1
		// Without Hosts the console serves this machine, whose user can ask the broker anyway.
		c.watcher.queues = append(c.watcher.queues, watchedQueue{name: name, hideCounts: shared && len(cfg.Hosts) > 0})
	}
	c.mux.HandleFunc("GET /assets/{file}", serveAsset)
	for _, r := range c.routes() {
		c.mux.Handle(r.pattern, c.guarded(r))
	}
	return c, nil
}

// Close waits for requests under way, stops a running scan and hands back all held dead letters. ctx limits only the
// handing back. Later requests are answered with 503.
func (c *Console) Close(ctx context.Context) error {
	c.serving.Lock()
	defer c.serving.Unlock()
	c.closed = true
	c.scanner.stop()
	var errs []error
	for _, t := range c.trays {
		t.mu.Lock()
		errs = append(errs, t.handBack(ctx))
		t.mu.Unlock()
	}
	return errors.Join(errs...)
}
