package service

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store"
)

// Week is the body of the job that fans out.
type Week struct {
	End time.Time `json:"end"`
}

// Payout is what one seller is owed for a week.
type Payout struct {
	Seller string `json:"seller"`
	Cents  int    `json:"cents"`
}

type payroll struct {
	sender       store.Sender
	queueURL     string
	savedPayouts func(context.Context, Week) ([]Payout, error)
}

func (p payroll) enqueuePayouts(ctx context.Context, week Week) error {
	payouts, err := p.savedPayouts(ctx, week)
	if err != nil {
		return err
	}
	var jobs []producer.Job[Payout]
	for _, payout := range payouts {
		key := week.End.UTC().Format(time.DateOnly) + "/" + payout.Seller
		jobs = append(jobs, producer.Job[Payout]{Operation: "pay-seller", Key: key, Body: payout, CreatedAt: week.End})
	}
	return producer.Enqueue(ctx, p.sender, p.queueURL, jobs...)
}
