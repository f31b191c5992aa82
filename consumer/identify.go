package consumer

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/queue"
)

// An identity says which operation a message asks for.
type identity struct {
	key     dedupe.Key
	created time.Time // zero if unknown
	ignore  bool      // The message asks for none.
}

// identify returns as much as it found, even if it refuses the message.
func (r *route) identify(m *queue.Message) (id identity, refused *refusalError) {
	id.key = dedupe.Key{Tenant: r.cfg.Tenant.fixed, Operation: r.cfg.Operation}
	if m.Fault != nil { // The fault explains any missing attribute, so it comes first.
		return id, refusal(deadletter.MalformedBody, m.Fault)
	}
	if id.ignore = m.Ignore; id.ignore {
		return id, nil
	}
	text, ignore, err := r.cfg.Key.read(m)
	if id.ignore = ignore; ignore { // It needs no tenant.
		return id, nil
	}
	var tenantErr error
	if id.key.Tenant, tenantErr = r.cfg.Tenant.read(m); tenantErr != nil {
		return id, refusal(deadletter.MissingTenant, tenantErr)
	}
	if id.key.ID = text; err == nil && r.cfg.Key.derive != nil {
		err = id.key.Validate(keytext.Characters)
	} else if err == nil {
		err = r.validateAttributeKey(id.key)
	}
	switch {
	case errors.Is(err, dedupe.ErrMissingKey):
		return id, refusal(deadletter.MissingKey, err)
	case err != nil:
		return id, refusal(deadletter.MalformedKey, err)
	}
	id.created, refused = r.createdAt(m)
	return id, refused
}

// validateAttributeKey also names the way to accept a key that no alphabet can hold.
// It doesn't if KeyCharacters is set: a KeyFunc may respell those characters, and known keys would then run again.
func (r *route) validateAttributeKey(key dedupe.Key) error {
	err := r.ledger.ValidateKey(key)
	if err == nil || r.cfg.Ledger.KeyCharacters != "" || r.cfg.Key.messageID {
		return err
	}
	key.Tenant = "" // The fault may be the tenant's.
	if errors.Is(key.Validate(""), dedupe.ErrMalformedKey) {
		return fmt.Errorf("%w; if all producers spell the key so, read it in a KeyFunc, which accepts any key", err)
	}
	return err
}

func attribute(m *queue.Message, name string) (value string, ok bool, err error) {
	if value, ok, err = m.Attribute(name); err != nil {
		err = fmt.Errorf("%w: %w", dedupe.ErrMalformedKey, err)
	}
	return value, ok, err
}

func lacks(m *queue.Message, attribute string) string {
	return withHint(m, "the message has no attribute "+attribute)
}

func withHint(m *queue.Message, text string) string {
	return strings.TrimSuffix(text+"; "+m.Hint, "; ")
}

// refusal returns nil if err is nil. An error that is a refusal already keeps its reason.
func refusal(reason string, err error) *refusalError {
	if r, ok := errors.AsType[*refusalError](err); ok || err == nil {
		return r
	}
	return &refusalError{Reason: reason, Err: err}
}
