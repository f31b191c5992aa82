package consoletest

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

// A Payout has the steps reserve, transfer and notify. After a declined transfer, it has the step unreserve.
type Payout struct {
	Ledger   *dedupe.Ledger
	Key      dedupe.Key
	Recovery dedupe.Recovery
}

// Deliver runs the payout once, and returns its calls of providers. The transfer ends with bank.
// A step's id is its name with "_1". The amount is a label that needs escaping.
func (p Payout) Deliver(ctx context.Context, bank error) string {
	var calls []string
	handler := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		step := func(name, with string, err error) (string, error) {
			return dedupe.Step(ctx, op, name, func(context.Context, string) (string, error) {
				calls = append(calls, name+"("+with+")")
				return name + "_1", err
			})
		}
		hold, err := step("reserve", "", nil)
		if err != nil {
			return "", err
		}
		transfer, err := step("transfer", hold, bank)
		if errors.Is(err, dedupe.ErrDeclined) {
			return step("unreserve", hold, nil)
		} else if err != nil {
			return "", err
		}
		return step("notify", transfer, nil)
	}
	labels := dedupe.Labels(map[string]string{"amount": "12.50 <b>EUR"})
	_, _ = dedupe.Do(ctx, p.Ledger, p.Key, []byte("{}"), p.Recovery, handler, labels) // The record has the outcome.
	return strings.Join(calls, " ")
}

// Round returns the longest name that a round of a loop can have. It needs escaping in a shell, in HTML and in JSON.
func Round(n int) string {
	item := fmt.Sprintf(`%02d,"a"/'b'<i>&$x\`, n)
	return strings.Repeat("p", 64) + "/" + item + strings.Repeat("9", 128-len(item))
}
