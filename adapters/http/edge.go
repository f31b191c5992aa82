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
	// OneTenant puts all keys into one scope. Set it only if all callers may see each other's responses, as the one
	// sender of a webhook may. Two callers who send the same key and body get the same receipt, and only one is served.
	OneTenant bool
	// Ledger says how records are kept: set it for another window, a Sender, or a Source for a reconciler.
	// Its Logger also gets panics and store errors.
	// The claim, reading a stored response and sending messages may each take 10 s, or Lease if that is shorter.
	Ledger dedupe.Config
	// Webhook is for a sender that sends no Idempotency-Key header. All routes then take their keys from signed events.
	Webhook *WebhookConfig

	// Wait lets a duplicate wait for the running request's response, in place of getting 409. Set it if your clients
	// don't retry a 409. Default: no wait. The duplicate polls, and each poll costs a refused write.
	Wait time.Duration
	// MaxBody limits the memory that one request can take, because the edge holds its whole body. Raise it for uploads.
	// It is in bytes. Default 1 MiB. A larger body gets 413.
	MaxBody int64
	// ProblemBase links problems to your documentation: their type is this URL followed by their code.
	// An example is "https://example.com/errors#". Default: the type is "about:blank".
	ProblemBase string
	// ProblemBody keeps an existing API's error format, which its SDKs look for. Its value is sent as JSON, in place of
	// the problem details of a 4xx or 5xx. It is called concurrently.
	ProblemBody func(status int, code, detail string) any
}

const defaultMaxBody = 1 << 20

// An Edge protects routes. It is safe for concurrent use and needs no closing.
//
// Invariants:
//   - A request with a key runs its handler only under a claim. If the store is down, the handler does not run.
//   - The whole body is read before the claim, so a slow or broken upload holds no key.
//   - A client that hangs up does not cancel the handler.
//   - A success or a final failure reaches the client only after it is recorded. [Edge.Once] lists the three kinds of
//     response that begin sooner.
type Edge struct {
	cfg    Config
	ledger *engine.Ledger
}

// New builds an edge. It makes no calls, and its error names every wrong setting.
func New(store store.Store, cfg Config) (*Edge, error) {
	cfg.MaxBody = cmp.Or(cfg.MaxBody, defaultMaxBody)

	var problems setting.Problems
	problems.If((cfg.Tenant != nil) == cfg.OneTenant, "set either Tenant, to name the authenticated account, "+
		"or OneTenant, if all callers may see each other's responses")
	problems.If(cfg.MaxBody < 0, "MaxBody is %d; it must be positive (0 means the default)", cfg.MaxBody)
	if cfg.Wait != 0 {
		problems.Duration("Wait", cfg.Wait)
	}
	picksFields := cfg.Ledger.Fingerprint.Select != "" || len(cfg.Ledger.Fingerprint.Volatile) > 0
	problems.If(cfg.Webhook != nil && cfg.Webhook.Compare == nil && picksFields,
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
