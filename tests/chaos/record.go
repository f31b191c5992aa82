package main

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/claimonce/claimonce/testkit/fakebank"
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

// writeRecord saves the result as a Markdown page, if -record is set. args are the program's arguments.
func (o options) writeRecord(r runResult, args []string) error {
	if o.record == "" {
		return nil
	}
	result := "passed"
	if r.checkGuarantees() != nil {
		result = "**failed**"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "# Chaos test of %s\n\n", r.Began.UTC().Format("2 January 2006"))
	fmt.Fprintf(&b, "This run of [the chaos test](../chaos/doc.go) %s. It sent %d of %d operations and took %v.\n\n",
		result, r.Operations, o.operations, time.Since(r.Began).Round(time.Second))
	fmt.Fprintf(&b, "%s\n```text\n%s```\n\n", r.Setup, formatTable(r))
	b.WriteString("To repeat the run, use this command. The seed determines the random choices, but not the timing.\n")
	fmt.Fprintf(&b, "\n```sh\nmake chaos ARGS='%s -seed %d'\n```\n", strings.Join(args, " "), r.Seed)
	return os.WriteFile(o.record, []byte(b.String()), 0o600)
}
