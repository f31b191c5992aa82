// Package outcome defines the outcomes and incidents that a dedupe.Transition or a consumer.Event reports. Import it to
// keep your own metrics:
//
//	cfg.Observe = func(_ context.Context, t dedupe.Transition) {
//		if t.Outcome == outcome.Skipped {
//			duplicates.Add(1)
//		}
//	}
//
// It also declares three error types that package dedupe exports, as io/fs does for os. Use their names in dedupe.
//
// Only a part of this package's API is promised: see docs/upgrading.md.
package outcome
