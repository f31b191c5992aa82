package consumer

import (
	"log/slog"
)

// A LogInheritor is a source, store or sender that can use the consumer's logger.
type LogInheritor interface {
	// InheritLogger is called by [New] if [Config].Logger is set. A part that has a logger already keeps it.
	// Consumers may share a store or sender, so the call may come while the part is in use.
	InheritLogger(l *slog.Logger)
}

func shareLogger(l *slog.Logger, parts ...any) {
	if l.Handler() == slog.DiscardHandler {
		return
	}
	for _, part := range parts {
		if p, ok := part.(LogInheritor); ok {
			p.InheritLogger(l)
		}
	}
}
