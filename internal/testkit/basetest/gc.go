package basetest

import (
	"flag"
	"runtime/debug"
)

// ReduceGC saves time by collecting the tests' small heap less often. Benchmarks keep Go's default.
// Call it from TestMain.
func ReduceGC() {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(400)
	}
}
