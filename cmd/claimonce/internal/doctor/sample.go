package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/timetext"
	"github.com/claimonce/claimonce/queue"
)

const sampleSize, sampleTimeout = 10, 5 * time.Second

// sampleQueue receives real messages, to find the producers' mistakes with keys.
func (c *checkup) sampleQueue(ctx context.Context, source queue.Source, ledger *dedupe.Ledger) {
	waiting, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	got, err := source.Receive(waiting, sampleSize)
	switch {
	case err == nil:
		c.messages(ctx, ledger, got)
	case waiting.Err() != nil:
		c.note(true, "the queue is empty, so no message was checked", "")
	case !c.denied(err, true, "the queue "+c.Worker.Queue, neededByWorker):
		c.errors(err)
	}
}

// messages adds one finding for each kind of mistake in the messages.
func (c *checkup) messages(ctx context.Context, ledger *dedupe.Ledger, got []*queue.Message) {
	c.checked(fmt.Sprintf("%d of its messages", len(got)))
	counts := map[Finding]int{}
	for _, m := range got {
		for _, f := range append(c.typeOf(m), c.message(ctx, ledger, m)...) {
			counts[f]++
		}
	}
	byText := func(a, b Finding) int { return strings.Compare(a.What, b.What) }
	for _, f := range slices.SortedFunc(maps.Keys(counts), byText) {
		what := fmt.Sprintf("%d of %d messages %s", counts[f], len(got), f.What)
		c.Findings = append(c.Findings, Finding{f.Wrong, what, f.Fix})
	}
}

// message checks only attributes. A worker may read key, tenant and time elsewhere, unless a flag says otherwise.
func (c *checkup) message(ctx context.Context, ledger *dedupe.Ledger, m *queue.Message) (found []Finding) {
	name := cmp.Or(c.KeyAttribute, queue.DefaultKeyAttribute)
	id, keyed, err := m.Attribute(name)
	tenant, _, tenantErr := m.Attribute(c.TenantAttribute)
	key := dedupe.Key{Tenant: cmp.Or(tenant, c.Worker.Tenant), Operation: c.operationOf(m), ID: id}
	switch err = cmp.Or(m.Fault, err, tenantErr); {
	case err != nil:
	case tenant == "" && c.TenantAttribute != "":
		err = fmt.Errorf("%s: the message has no attribute %s", deadletter.MissingTenant, c.TenantAttribute)
	case !keyed && c.KeyAttribute != "":
		err = fmt.Errorf("%s: the message has no attribute %s", deadletter.MissingKey, name)
	case !keyed:
		return []Finding{{
			false, "have no attribute " + name + ", so their keys were not checked",
			"that is fine if the worker's Key reads the body or calls a function; otherwise set --key-attribute",
		}}
	default:
		anyOperation := dedupe.Key{Tenant: key.Tenant, Operation: c.Worker.Operations[0], ID: id}
		if err = ledger.ValidateKey(anyOperation); err == nil {
			err = c.checkAge(ctx, (*engine.Ledger)(ledger), key, m)
		}
	}
	if errors.Is(err, errAgeUnchecked) {
		return []Finding{{false, err.Error(), ""}}
	}
	if err != nil {
		return []Finding{{true, "would be refused: " + err.Error(), ""}}
	}
	if same, lives := unstableID(m, id, name); lives != stable {
		risk := ": if the producer makes a new one for each attempt, retries take effect again"
		if lives == perAttempt {
			risk = ": a request, message or trace id changes with each attempt, so retries take effect again"
		}
		found = append(found, Finding{
			lives == perAttempt, "have a key that is the same as " + same + risk,
			"make the key once, and save it with the pending operation: see package keys",
		})
	}
	if _, dated, _ := m.Attribute(c.CreatedAtAttribute); !dated {
		what := "have no attribute " + c.CreatedAtAttribute + ", so a resent copy looks new"
		found = append(found, Finding{false, what, "send the operation's time, in RFC 3339"})
	}
	return found
}

var errAgeUnchecked = errors.New("are older than the window, and their records could not be read")

// checkAge judges as a worker's claim would. It reads the record only of an old message.
func (c *checkup) checkAge(ctx context.Context, ledger *engine.Ledger, key dedupe.Key, m *queue.Message) error {
	text, dated, err := m.Attribute(c.CreatedAtAttribute)
	if !dated || err != nil {
		return err
	}
	created, err := timetext.Parse("attribute "+c.CreatedAtAttribute, text)
	if err != nil {
		return fmt.Errorf("%s: %w", deadletter.MalformedCreated, err)
	}
	limits, now := ledger.Rules(), ledger.Now()
	tooOld := limits.CheckAge(created, now)
	if tooOld == nil {
		return nil
	}
	if key.Operation == "" {
		return errAgeUnchecked
	}
	rec, err := ledger.Load(ctx, key)
	if err != nil {
		return errAgeUnchecked
	}
	if rules.TooOld(&rec, created.Add(limits.MaxAge()), now) {
		return fmt.Errorf("%w; that time is the attribute %s", tooOld, c.CreatedAtAttribute)
	}
	return nil
}
