package compare_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store/memstore"
)

func checkRefunds(ctx context.Context, deduper *dedupe.Client, export io.Reader, from, to time.Time) error {
	lines, err := compare.ReadStatement("export", export, compare.StatementColumns{
		Reference: "reference", ID: "id",
		Statuses: map[string]compare.LineStatus{"status=paid": compare.LinePaid, "status=failed": compare.LineDeclined},
	})
	if err != nil {
		return err
	}
	found, err := compare.Run(ctx, deduper, compare.Statement{
		Scope: compare.Scope{Operation: "refund"}, Lines: lines, From: from, To: to,
	})
	// With ErrInconclusive, there may be discrepancies too.
	for _, d := range found.Discrepancies {
		err = errors.Join(err, fmt.Errorf("%s: the step %s of %v", d.Kind, d.Step, d.Key))
	}
	return err
}

// A nightly check detects a refund that was paid twice because the provider's client retried the request on its own.
func ExampleRun() {
	ctx, key := context.Background(), dedupe.Key{Operation: "refund", ID: "order-17"}
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	export := "id,reference,status\n"
	_, err = dedupe.Do(ctx, client, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "refund", func(_ context.Context, downstreamKey string) (string, error) {
				export += "re_1," + downstreamKey + ",paid\nre_2," + downstreamKey + ",paid\n"
				return "re_2", nil
			})
		})
	if err != nil {
		log.Fatal(err)
	}
	now := time.Now()
	fmt.Println(checkRefunds(ctx, client, strings.NewReader(export), now.AddDate(0, 0, -2), now))
	// Output: duplicate: the step refund of ""/"refund"#a661dc06e7a2d517
}
