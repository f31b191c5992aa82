package contest

import (
	"context"
	"fmt"
	"io"
)

// Rounds runs the contenders in turn, several times, so that other load on the machine affects them all. Each round
// starts with a different contender. A contender that fails is dropped, and its error is returned.
func (h *Hall) Rounds(
	ctx context.Context, all []Contender, rounds int, plan func(Contender) Plan, progress io.Writer,
) ([]Figures, []error) {
	runs, out := make([][]Run, len(all)), make([]error, len(all))
	for i, c := range all {
		out[i] = h.Build(ctx, c)
	}
	for round := range rounds {
		for k := range all {
			i := (k + round) % len(all)
			if out[i] != nil || ctx.Err() != nil {
				continue
			}
			r, err := h.Run(ctx, all[i], plan(all[i]))
			if err != nil {
				out[i] = err
				continue
			}
			runs[i] = append(runs[i], r)
			fmt.Fprintf(progress, "round %d of %d: %-5s %-32s %7.1f µs CPU a message\n",
				round+1, rounds, all[i].Transport, all[i].Name, r.CPU*1e6/float64(r.Plan.Messages))
		}
	}
	var figures []Figures
	var errs []error
	for i, c := range all {
		if out[i] != nil {
			errs = append(errs, out[i])
		} else if len(runs[i]) > 0 {
			figures = append(figures, Sum(c, runs[i]))
		}
	}
	if ctx.Err() != nil {
		errs = append(errs, ctx.Err())
	}
	return figures, errs
}
