//go:build integration

package postgres

import "time"

// AdvanceSweepWatch makes the monitor that warns about expired records behave as if d had elapsed. Tests need it
// because they cannot use a fake clock with a real server.
func (s *Store) AdvanceSweepWatch(d time.Duration) {
	s.sweepMonitor.nextCheck = s.sweepMonitor.nextCheck.Add(-d)
}

// SetSweepCheckTimeout overrides the sweep monitor's timeout so that its check does not time out on a busy machine.
func (s *Store) SetSweepCheckTimeout(d time.Duration) { s.sweepMonitor.timeout = d }
