// Package outcome defines the outcomes and incidents that a dedupe.Transition or a consumer.Event reports. Import it to
// record your own metrics:
//
//	cfg.Observe = func(_ context.Context, t dedupe.Transition) {
//		if t.Outcome == outcome.Skipped {
//			duplicates.Add(1)
//		}
//	}
//
// It also declares three error types that package dedupe re-exports, much as os does with types from io/fs. Refer to
// them by their dedupe names.
//
// Only a part of this package's API is promised: see docs/upgrading.md.
package outcome
