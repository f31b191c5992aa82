package admin_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store/memstore"
)

// Retry two refunds that failed because of a bad deploy. The shop has blocked new orders for them and exported the keys
// of the refunds that it still owes.
func ExampleClient_DecideBulk() {
	ctx := context.Background()
	owed := []dedupe.Key{{Operation: "refund", ID: "order-17"}, {Operation: "refund", ID: "order-18"}}
	exportedAt := time.Date(2025, 6, 3, 14, 0, 0, 0, time.UTC) // Keep this time with the list.
	deduper := clientWithFailures(owed, exportedAt.Add(-time.Hour))

	list := admin.KeyList{Keys: owed, State: dedupe.StateFailed, AsOf: exportedAt}
	retry := admin.Decision{Action: admin.ActionAllowRetry, By: admin.Actor{Name: "ann", Reason: "bad deploy"}}
	client := &admin.Client{Dedupe: deduper, AuditSink: &audit.Memory{}}
	for range 2 { // Running the same list a second time retries nothing.
		plan, err := client.PlanBulk(ctx, list, retry, admin.BatchOptions{})
		if err != nil {
			log.Fatal(err)
		}
		done, err := client.DecideBulk(ctx, plan, admin.BatchOptions{})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(len(done.Records), "may run again,", len(done.Skipped), "skipped")
	}
	// Output:
	// 2 may run again, 0 skipped
	// 0 may run again, 2 skipped
}

// Terminate a thumbnail job that has exhausted its attempts and is no longer needed.
func ExampleClient_PlanExhausted() {
	ctx := context.Background()
	deduper, err := dedupe.NewClient(memstore.New(), dedupe.Config{MaxAttempts: 1})
	if err != nil {
		log.Fatal(err)
	}
	key := dedupe.Key{Operation: "thumbnail", ID: "image-7"}
	_, _ = dedupe.Do(ctx, deduper, key, []byte(`{}`), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", errors.New("the image is gone") })

	client := &admin.Client{Dedupe: deduper, AuditSink: &audit.Memory{}}
	ann := admin.Actor{Name: "ann", Reason: "the images are gone"}
	plan, err := client.PlanExhausted(ctx, admin.ExhaustedFilter{Scope: admin.Scope{Operation: "thumbnail"}}, ann)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(plan.Records), "to terminate,", len(plan.Skipped), "skipped")

	done, err := client.DecideBulk(ctx, plan, admin.BatchOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(done.Records[0].Key.ID, "is terminated")
	// Output:
	// 1 to terminate, 0 skipped
	// image-7 is terminated
}
