package alarmtest

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/emftest"
)

// stdout guards os.Stdout, which onlambda.SQS captures as the destination for its metrics.
var stdout sync.Mutex

// A FunctionLog collects the metrics that Lambda functions print. They print metrics only if AWS_LAMBDA_FUNCTION_NAME
// is set.
type FunctionLog struct {
	t      *testing.T
	file   *os.File
	unread *bufio.Reader
}

// NewFunctionLog returns an empty log, which is closed when the test ends.
func NewFunctionLog(t *testing.T) *FunctionLog {
	t.Helper()
	path := filepath.Join(t.TempDir(), "stdout")
	out, err := os.Create(filepath.Clean(path))
	basetest.Must(t, err)
	t.Cleanup(func() { _ = out.Close() })
	in, err := os.Open(filepath.Clean(path))
	basetest.Must(t, err)
	t.Cleanup(func() { _ = in.Close() })
	return &FunctionLog{t: t, file: out, unread: bufio.NewReader(in)}
}

// NewFunction returns the result of [onlambda.SQS], with its standard output redirected to the log.
func (l *FunctionLog) NewFunction(cfg consumer.Config) func(context.Context, json.RawMessage) error {
	stdout.Lock()
	defer stdout.Unlock()
	defer func(original *os.File) { os.Stdout = original }(os.Stdout)
	os.Stdout = l.file
	return onlambda.SQS(cfg)
}

// Publish adds the samples that were printed since the last call to m, except for those of other operations.
func (l *FunctionLog) Publish(m SamplesByMetric, operation string) {
	for {
		line, err := l.unread.ReadBytes('\n')
		if err != nil {
			return
		}
		for _, s := range emftest.Parse(l.t, line) {
			if name := s.Dimensions["Operation"]; name == "" || name == operation {
				m.Add(s.Name, s.At, s.Value)
			}
		}
	}
}
