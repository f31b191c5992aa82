package keytext

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/claimonce/claimonce/store"
)

// This file formats idempotency keys for logs. All log lines use these helpers, so that dedupe.Config.LogRawKeys
// applies consistently.

// LogAttr returns the log attributes tenant, key_hash and, if raw is set, key. The audit trail uses the same names. The
// attributes form an unnamed group, which slog handlers inline. The group is empty if the key has no ID.
func LogAttr(key store.Key, raw bool) slog.Attr {
	if key.ID == "" {
		return slog.GroupAttrs("")
	}
	var fields []slog.Attr
	if key.Tenant != "" {
		fields = append(fields, slog.String("tenant", truncateOverlong(key.Tenant)))
	}
	fields = append(fields, slog.String("key_hash", key.Hash()))
	if raw {
		fields = append(fields, slog.String("key", truncateOverlong(key.ID)))
	}
	return slog.GroupAttrs("", fields...)
}

// FormatKey formats the key as plain text, for output that does not go through a logger.
func FormatKey(key store.Key, raw bool) string {
	switch {
	case key.ID == "":
		return "no key"
	case raw:
		return fmt.Sprintf("key hash %s, key %q", key.Hash(), truncateOverlong(key.ID))
	}
	return "key hash " + key.Hash()
}

// truncateOverlong truncates s to the maximum key length. Valid keys and tenants are unaffected, but an invalid one
// from a rejected message can be as large as the message itself.
func truncateOverlong(s string) string {
	characters := 0
	for i := range s {
		if characters == store.MaxKeyLength {
			return s[:i] + "…"
		}
		characters++
	}
	return s
}

type rawKeysContextKey struct{}

// WithRawKeys stores an engine's LogRawKeys setting in ctx for the Observe callback, which may log keys but has no
// access to the engine.
func WithRawKeys(ctx context.Context, raw bool) context.Context {
	if RawKeysEnabled(ctx) == raw {
		return ctx
	}
	return context.WithValue(ctx, rawKeysContextKey{}, raw)
}

// RawKeysEnabled returns the setting stored in ctx by [WithRawKeys].
func RawKeysEnabled(ctx context.Context) bool {
	raw, _ := ctx.Value(rawKeysContextKey{}).(bool)
	return raw
}
