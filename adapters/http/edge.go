package edge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/store"
)

// Config holds the settings of an [Edge]. You must set either Tenant or OneTenant.
type Config struct {
	// Tenant names whoever may see the response: usually the authenticated account. Never return a value that the
	// client can choose. If it returns "", the request gets 403. It is called concurrently.
	Tenant func(*http.Request) string
	// OneTenant says that all callers may see each other's responses. Two callers who send the same key and body then
	// get the same receipt, and only one of them is served.
	OneTenant bool
	// Ledger configures the records. Its Logger also gets panics and store errors.
	// The claim, reading a stored response and sending messages may each take 10 s, or Lease if that is shorter.
	Ledger dedupe.Config
	// Webhook makes all routes take their keys from signed events, in place of the header Idempotency-Key.
	Webhook *WebhookConfig

	// Wait is how long a duplicate waits for a running request before it gets 409. It polls, and each poll costs a
	// refused write. Default: no wait.
	Wait time.Duration
	// MaxBody is the largest request body, in bytes. The edge holds it in memory. Default 1 MiB.
	MaxBody int64
	// ProblemBase links problems to your documentation: their type is this URL followed by their code.
	// An example is "https://example.com/errors#". Default: the type is "about:blank".
	ProblemBase string
	// ProblemBody keeps an existing API's error format, which its SDKs look for. Its value is sent as JSON, in place of
	// the problem details of a 4xx or 5xx. It is called concurrently.
	ProblemBody func(status int, code, detail string) any
}

// An Edge protects routes. It is safe for concurrent use and needs no closing.
type Edge struct {
	cfg    Config
	ledger *engine.Ledger
}

// New builds an edge. It makes no calls, and its error names every wrong setting.
func New(store store.Store, cfg Config) (*Edge, error) {
	cfg.MaxBody = cmp.Or(cfg.MaxBody, 1<<20)

	var problems setting.Problems
	problems.If((cfg.Tenant != nil) == cfg.OneTenant, "set either Tenant, to name the authenticated account, "+
		"or OneTenant, if all callers may see each other's responses")
	problems.If(cfg.MaxBody < 0, "MaxBody is %d; it must be positive (0 means the default)", cfg.MaxBody)
	if cfg.Wait != 0 {
		problems.Duration("Wait", cfg.Wait)
	}
	f := cfg.Ledger.Fingerprint
	problems.If(cfg.Webhook != nil && cfg.Webhook.Compare == nil && (f.Select != "" || len(f.Volatile) > 0),
		"Fingerprint.Select and Volatile need Webhook.Compare, because a webhook's body is not compared by default")
	ledger, err := dedupe.NewLedger(store, cfg.Ledger)
	if err = errors.Join(append(problems, cfg.Webhook.problems(), err)...); err != nil {
		return nil, fmt.Errorf("edge: cannot be built: %w", err)
	}
	return &Edge{cfg: cfg, ledger: engine.LedgerOf(ledger)}, nil
}

// Ledger returns the edge's ledger, for a reconciler or an operator.
func (e *Edge) Ledger() *dedupe.Ledger { return engine.As[dedupe.Ledger](e.ledger) }

// A route is one protected operation.
type route struct {
	*Edge

	ledger    *engine.Ledger // with the route's recovery
	operation string
	status    int // for a result that has none
	// prepare fingerprints the body and returns the handler for it. An error means that the body is malformed.
	prepare func(ctx context.Context, x *exchange, body []byte) (engine.Request, engine.Handler, error)
}

// route panics on a bad name or recovery, as http.ServeMux does on a bad pattern.
func (e *Edge) route(operation string, recovery dedupe.Recovery, status int) *route {
	ledger, err := e.ledger.With(engine.PlanOf(recovery))
	if err = errors.Join(err, e.ledger.ValidateKey(dedupe.Key{Operation: operation, ID: "any"})); err != nil {
		panic(fmt.Errorf("edge: route %q: %w", operation, err))
	}
	return &route{Edge: e, ledger: ledger, operation: operation, status: status}
}
