package kafka_test

import (
	"flag"
	"runtime/debug"
	"testing"
)

// TestMain collects the tests' small heap less often, which saves time. Benchmarks keep Go's default.
func TestMain(m *testing.M) {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(400)
	}
	m.Run()
}
