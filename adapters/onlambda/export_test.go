package onlambda

import (
	"context"
	"encoding/json"
	"io"

	"github.com/claimonce/claimonce/consumer"
)

// SQSWithExit is like [SQS] but calls exit instead of terminating the process. It writes metrics to out under the
// function name claimonce-refunds.
func SQSWithExit(
	exit func(error), out io.Writer, cfg consumer.Config, flush ...func(context.Context) error,
) func(context.Context, json.RawMessage) error {
	h := newLambdaHandler(cfg, flush)
	h.leakGuard.exit = exit
	h.metrics.out = out
	h.metrics.functionName = "claimonce-refunds"
	return h.serve
}
