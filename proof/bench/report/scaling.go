package report

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/claimonce/claimonce/proof/bench/contest"
)

// A Series has one thing changed from point to point.
type Series struct {
	Title  string
	Of     string // what X counts
	Plot   bool
	Points []Point
}

// A Point has the figures of all contenders.
type Point struct {
	X       int
	Figures []contest.Figures
}

// Scaling is the page of make bench-scale.
type Scaling struct {
	Machine          string
	Rounds, Messages int
	Series           []Series
}

const scalingHead = `# How claimonce scales

Written by ` + "`make bench-scale`" + `; how it measures, and what each figure means, is in
[proof/bench/README.md](../proof/bench/README.md), what follows from it in [performance.md](performance.md).
Server and workers share the processors, so that messages a second have a bound that is this machine's.

%s. Medians of %d rounds of up to %d messages over SQS.

![Messages a second](scaling.svg)
`

// Write makes scaling.md and scaling.svg in a folder.
func (s Scaling) Write(folder string) error {
	var b bytes.Buffer
	fmt.Fprintf(&b, scalingHead, s.Machine, s.Rounds, s.Messages)
	if err := s.Tables(&b); err != nil {
		return err
	}
	var drawn []Series
	for _, one := range s.Series {
		if one.Plot {
			drawn = append(drawn, one)
		}
	}
	return errors.Join(
		save(filepath.Join(folder, "scaling.svg"),
			panels("Messages a second", drawn)),
		save(filepath.Join(folder, "scaling.md"), b.Bytes()),
	)
}

// Tables writes a table for each series.
func (s Scaling) Tables(w io.Writer) error {
	var b bytes.Buffer
	for _, one := range s.Series {
		fmt.Fprintf(&b, "\n## %s\n\n| %s | | messages/s | CPU µs a message | calls of DynamoDB a message | "+
			"peak MiB | start-up ms |\n|---|---|---|---|---|---|---|\n", one.Title, one.Of)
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
