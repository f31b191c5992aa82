package consumertest

import "testing"

// ReportTo redirects the worker's test failures to t so that a test can inspect them.
func (w *Worker) ReportTo(t testing.TB) { w.t = t }
