package report

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/claimonce/claimonce/tests/bench/contest"
)

// A ScalingSeries holds benchmark runs that differ in one parameter, such as the number of handlers.
type ScalingSeries struct {
	Title  string
	Of     string // name of the varied parameter; labels the x-axis
	Plot   bool
	Points []ScalingPoint
}

// A ScalingPoint holds every contender's results for one value of the parameter.
type ScalingPoint struct {
	X       int
	Figures []contest.ContenderStats
}

// Scaling holds the SQS results of "make bench-scale".
type Scaling struct {
	Machine          string
	Rounds, Messages int
	Series           []ScalingSeries
}

const scalingHeader = `%s.
Medians of %d rounds of up to %d messages over SQS.

![Messages per second](scaling.svg)
`

// UpdatePage regenerates scaling.svg and the scaling tables in the repository at root.
func (s Scaling) UpdatePage(root string) error {
	var b bytes.Buffer
	fmt.Fprintf(&b, scalingHeader, s.Machine, s.Rounds, s.Messages)
	if err := s.Tables(&b); err != nil {
		return err
	}
	var drawn []ScalingSeries
	for _, one := range s.Series {
		if one.Plot {
			drawn = append(drawn, one)
		}
	}
	return errors.Join(
		saveFile(filepath.Join(root, costsFolder, "scaling.svg"),
			drawThroughputPanels("Messages per second", drawn)),
		replaceMarkdownBlocks(root, costsPage, map[string]string{"scaling": b.String()}),
	)
}

// Tables writes a table for each series.
func (s Scaling) Tables(w io.Writer) error {
	var b bytes.Buffer
	for _, one := range s.Series {
		fmt.Fprintf(&b, "\n### %s\n\n| %s | | messages/s | CPU µs per message | DynamoDB calls per message | "+
			"peak MiB | startup ms |\n|---|---|---|---|---|---|---|\n", one.Title, one.Of)
		for _, p := range one.Points {
			for _, f := range p.Figures {
				calls := f.Calls["PutItem"] + f.Calls["UpdateItem"] + f.Calls["GetItem"]
				fmt.Fprintf(&b, "| %d | %s | %.0f | %.0f | %.2f | %.1f | %.0f |\n",
					p.X, f.Name, f.Throughput, f.CPU, calls, f.Peak, f.StartUp)
			}
		}
	}
	_, err := w.Write(b.Bytes())
	return err
}

// TenantScaling compares the CPU time per message of a single-tenant run with that of a multi-tenant run.
type TenantScaling struct {
	Machine           string
	Messages, Workers int
	One, Many         contest.ContenderStats
}

// CPURatio returns the multi-tenant CPU time divided by the single-tenant CPU time.
func (t TenantScaling) CPURatio() float64 { return t.Many.CPU / t.One.CPU }

// String returns the table and its caption.
func (t TenantScaling) String() string {
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s.\nMedians of %d rounds of %d messages, with %d handlers.\n\n",
		t.Machine, t.One.Runs, t.Messages, t.Workers)
	b.WriteString("| | CPU µs per message (range) | relative CPU |\n|---|--:|--:|\n")
	for _, f := range []contest.ContenderStats{t.One, t.Many} {
		fmt.Fprintf(&b, "| %s | %.0f (%.0f to %.0f) | %.2f |\n", f.Name, f.CPU, f.CPUMin, f.CPUMax, f.CPU/t.One.CPU)
	}
	return b.String()
}

// UpdatePage regenerates the tenants tables in the repository at root.
func (t TenantScaling) UpdatePage(root string) error {
	return replaceMarkdownBlocks(root, costsPage, map[string]string{"tenants": t.String()})
}
