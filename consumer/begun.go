package consumer

import (
	"context"
	"fmt"
)

// tellBegun says once that all is well, and with what: a worker that logs troubles alone looks dead while its queue is empty.
func (c *Consumer) tellBegun(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	from := fmt.Sprintf("%T", c.source)
	if name := c.source.Describe().Name; name != "" {
		from = name
	}
	by := "people: there is no Reconciler"
	if c.reconcile != nil {
		by = "the Reconciler"
	}
	c.cfg.Logger.InfoContext(ctx, "receiving", "operation", c.operation, "from", from, "workers", c.cfg.Workers, "unknown_outcomes_settled_by", by)
}
