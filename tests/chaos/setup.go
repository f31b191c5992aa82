package main

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strings"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
)

// describeSetup returns a Markdown list of what the run tested. The script that builds this program and starts the
// servers supplies the commit and the servers' names.
func (bed *testbed) describeSetup() string {
	fromScript := func(name string) string { return cmp.Or(os.Getenv("CLAIMONCE_CHAOS_"+name), "not specified") }
	emulator := fromScript("EMULATOR")
	if bed.useAWSTest {
		emulator = "awstest, this project's own emulator"
	}
	records := "DynamoDB on " + emulator
	if bed.db != nil {
		records = "PostgreSQL " + bed.db.version + ", one server with fsync off"
	}
	recovery, provider := "Lookup", "pays every request, even a duplicate"
	if bed.provider == fakebank.VoidsKeys {
		recovery, provider = "Void", "recognizes and voids keys"
	}
	if bed.useDiscardStore {
		recovery, records = "AtMostOnce", "none, because -planted discards all records"
	}
	var b strings.Builder
	add := func(name, value string) { fmt.Fprintf(&b, "- %s: %s\n", name, value) }
	add("Commit", fromScript("COMMIT"))
	add("Store", records)
	add("Queue", "SQS on "+emulator)
	add("Topic", fromScript("KAFKA"))
	add("Recovery strategy", recovery)
	add("Provider", "a simulated bank that "+provider)
	add("Longest pause of a worker", bed.pause.String())
	add("Machine", fmt.Sprintf("%s/%s, %d cores, %s",
		runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version()))
	return b.String()
}
