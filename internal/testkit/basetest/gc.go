package basetest

import (
	"flag"
	"runtime/debug"
)

// ReduceGC speeds up tests, whose heaps are small, by running the garbage collector less often. It has no effect when
// benchmarks are running. Call it from TestMain.
func ReduceGC() {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(400)
	}
}
