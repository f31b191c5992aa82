package onlambda

import (
	"context"
	"encoding/json"
	"io"

	"github.com/claimonce/claimonce/consumer"
)

// Exiting is [SQS] with a stand-in for the end of the process. It prints its metrics to out, as the function
// claimonce-refunds.
func Exiting(
	exit func(error), out io.Writer, cfg consumer.Config, flush ...func(context.Context) error,
) func(context.Context, json.RawMessage) error {
	f := newLambdaHandler(cfg, flush)
	f.leakGuard.exit = exit
	f.metrics.out = out
	f.metrics.functionName = "claimonce-refunds"
	return f.serve
}
