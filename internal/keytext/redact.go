package keytext

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/claimonce/claimonce/store"
)

// This file decides how a log line names an operation's key. All lines use it, so that dedupe.Config.LogRawKeys reaches
// each of them.

// LogAttr returns the fields tenant, key_hash and, if raw is set, key. The audit trail uses the same names.
// They form a group without a name, which handlers inline. A key without an ID has no fields.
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

// FormatKey names the key in a line that is written without a logger.
func FormatKey(key store.Key, raw bool) string {
	switch {
	case key.ID == "":
		return "no key"
	case raw:
		return fmt.Sprintf("key hash %s, key %q", key.Hash(), truncateOverlong(key.ID))
	}
	return "key hash " + key.Hash()
}

// truncateOverlong leaves valid keys and tenants whole. Those of a rejected message can be as large as the message.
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

// WithRawKeys passes an engine's setting to its Observe callback, which may log but has no access to the engine.
func WithRawKeys(ctx context.Context, raw bool) context.Context {
	if RawKeysEnabled(ctx) == raw {
		return ctx
	}
	return context.WithValue(ctx, rawKeysContextKey{}, raw)
}

// RawKeysEnabled returns the setting that [WithRawKeys] has passed.
func RawKeysEnabled(ctx context.Context) bool {
	raw, _ := ctx.Value(rawKeysContextKey{}).(bool)
	return raw
}
