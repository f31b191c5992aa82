package ledgertest

import (
	"reflect"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

// Tuning returns the config's unexported values, so that a test can set one that would be derived from the lease.
func Tuning(cfg *dedupe.Config) *engine.Tuning {
	return (*engine.Tuning)(reflect.ValueOf(cfg).Elem().FieldByName("tuning").Addr().UnsafePointer())
}

// Tuned returns cfg with these values. The zero ones are derived.
func Tuned(cfg dedupe.Config, v engine.Tuning) dedupe.Config {
	*Tuning(&cfg) = v
	return cfg
}
