package soak

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/claimonce/claimonce/proof/bench/report"
)

const head = `# Soak test: does a worker leak?

Written by ` + "`make soak`" + ` on %s: %v of steady load, %.0f messages a second, on %s.

One worker consumes an SQS queue and a Kafka topic, and keeps its records in DynamoDB. Servers and producers run in
other processes. In every 100 messages, ten are sent twice, one needs a retry, and one fails permanently. Another has
a 6,000-byte result, and one has no key.

%d operations took effect, each once. No message or record was left unfinished.

![Memory and goroutines of the worker](soak.svg)

| | level | trend from %v to the end | half of the samples are within | |
|---|---|---|---|---|
`

const foot = `
The trend excludes the first fifth of the run, while buffers and pools warm up.
The run fails if a figure [grows significantly](../bench/soak/trend.go) and by more than a twentieth.
To see it fail, plant a leak:
` + "`make soak ARGS='-for 3m -plant 64 -out /tmp'`" + ` makes the handler keep 64 bytes of each message.
`

// Write makes soak.md and soak.svg in a folder.
func (r Result) Write(folder string, at time.Time) error {
	var b bytes.Buffer
	fmt.Fprintf(&b, head, at.UTC().Format("2 January 2006"), r.Plan.For,
		float64(r.Sent)/r.Plan.For.Seconds(), report.ThisMachine(), r.Sum.Effects,
		r.Samples[int(warmUp*float64(len(r.Samples)))].After.Round(time.Second))
	for _, m := range r.Measures() {
		verdict := "flat"
		if m.Trend.Grows {
			verdict = "**grows**"
		}
		fmt.Fprintf(&b, "| %s | %s | %+.2f | %.2f | %s |\n", m.Name,
			strings.TrimSpace(fmt.Sprintf("%.2f %s", m.Trend.Level, m.Unit)), m.Trend.Growth, m.Trend.Noise, verdict)
	}
	b.WriteString(foot)
	if err := os.MkdirAll(folder, 0o755); err != nil { //nolint:gosec // pages for everybody
		return fmt.Errorf("the page's folder: %w", err)
	}
	for name, text := range map[string][]byte{"soak.md": b.Bytes(), "soak.svg": r.plot()} {
		if err := os.WriteFile(filepath.Join(folder, name), text, 0o644); err != nil { //nolint:gosec // a public page
			return fmt.Errorf("writing the page: %w", err)
		}
	}
	return nil
}
