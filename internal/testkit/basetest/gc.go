package basetest

import (
	"flag"
	"runtime/debug"
)

// CollectLess saves time by collecting the tests' small heap less often. Benchmarks keep Go's default.
// Call it from TestMain.
func CollectLess() {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(400)
	}
}
