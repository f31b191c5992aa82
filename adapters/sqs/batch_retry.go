package sqs

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsretry "github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/retry"
)

// answer holds the results of a batch call, by entry id.
type answer struct {
	done   []string
	failed []types.BatchResultErrorEntry
}

// batchCall sends the entries at these positions; an entry's id is its place among them.
type batchCall func(ctx context.Context, open []int) (answer, error)

// entryTries limits the tries of one entry, not counting the SDK's retries.
const entryTries = 5

// eachUntilDone sends the entries of these handles as [repeatEntries] does.
func (s *Source) eachUntilDone(ctx context.Context, handles []string, report func(int, error), call batchCall) {
	repeatEntries(ctx, s.cfg.Logger.With("queue", nameOf(s.url)), handles, report, call)
}

// repeatEntries retries only the entries that failed through no fault of their own. A batch can have failed entries
// despite status 200. secrets holds, for each entry, a text that errors must not show, or "".
func repeatEntries(ctx context.Context, log *slog.Logger, secrets []string, report func(int, error), call batchCall) {
	errs := make([]error, len(secrets))
	open := make([]int, len(secrets))
	for i := range open {
		open[i] = i
	}
	for try := 1; len(open) > 0; try++ {
		tryBatch(ctx, secrets, open, errs, call)
		var again []int
		for _, i := range open {
			if try < entryTries && worthAgain(errs[i]) {
				again = append(again, i)
			} else {
				report(i, errs[i])
			}
		}
		if len(again) > 0 {
			log.WarnContext(ctx, "entries of a batch failed; sending them again",
				"entries", len(again), "of", len(open), "try", try, "err", errs[again[0]])
			if !pause(ctx, try) {
				for _, i := range again {
					report(i, errs[i])
				}
				return
			}
		}
		open = again
	}
}

// tryBatch sends the open entries once and records each result.
func tryBatch(ctx context.Context, secrets []string, open []int, errs []error, call batchCall) {
	a, err := call(ctx, open)
	if err != nil && len(open) > 1 && handleIsOver(err) {
		// Some servers refuse a whole batch for one bad handle. The other messages must not count as lost.
		for _, i := range open {
			tryBatch(ctx, secrets, []int{i}, errs, call)
		}
		return
	}
	for _, i := range open {
		if errs[i] = veil(err, secrets); err == nil {
			errs[i] = errUnconfirmed
		}
	}
	for _, id := range a.done {
		if p, ok := place(id, open); ok {
			errs[open[p]] = nil
		}
	}
	for _, f := range a.failed {
		if p, ok := place(aws.ToString(f.Id), open); ok {
			i, code := open[p], aws.ToString(f.Code)
			errs[i] = &entryError{
				code: code, message: without(aws.ToString(f.Message), secrets[i]),
				again: !f.SenderFault || strings.Contains(code, "Throttl"),
			}
		}
	}
}

// errUnconfirmed marks an entry missing from the response. An ack counts only if SQS confirms it.
var errUnconfirmed = errors.New("the response omits this entry")

func place(id string, open []int) (p int, ok bool) {
	p, err := strconv.Atoi(id)
	return p, err == nil && p >= 0 && p < len(open)
}

func worthAgain(err error) bool {
	if e, ok := errors.AsType[*entryError](err); ok {
		return e.again
	}
	return errors.Is(err, errUnconfirmed) ||
		awsretry.IsErrorRetryables(awsretry.DefaultRetryables).IsErrorRetryable(err).Bool()
}

// pause backs off exponentially with 50% jitter, so that workers do not retry in step.
func pause(ctx context.Context, try int) bool {
	d := 100 * time.Millisecond << (try - 1)
	return retry.Sleep(ctx, d/2+retry.UpTo(d))
}
