package dynamo

import (
	"cmp"
	"context"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/ops/audit"
)

const (
	// shards spreads the copies of outcomes, because one partition takes only 1,000 write units a second:
	// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/bp-partition-key-design.html
	shards     = 16
	keepCopies = 48 * time.Hour
)

func shardID(n uint32) string { return "outcomes-" + strconv.Itoa(int(n%shards)) }

// outcomeCopy takes the shard from the entry's ID, so that a repeated entry replaces itself.
func (t *Table) outcomeCopy(e audit.Entry, it map[string]types.AttributeValue) map[string]types.AttributeValue {
	it = maps.Clone(it)
	it[attrOperation] = text(shardID(crc32.ChecksumIEEE([]byte(e.ID))))
	if t.cfg.Retention == KeepForever || t.cfg.Retention > keepCopies {
		it[attrExpiresAt] = expiry(e.Time.Add(keepCopies))
	}
	return it
}

// Outcomes implements [audit.Reader] with 16 consistent queries at once. Each reads a sixteenth of limit, rounded up.
// An entry that names an operator costs one more, as in [Table.HistoryByHash].
func (t *Table) Outcomes(ctx context.Context, since time.Time, limit int) ([]audit.Entry, bool, error) {
	var (
		found   [shards][]audit.Entry
		errs    [shards]error
		stopped [shards]string // the oldest sort key of a shard that has more
		calls   sync.WaitGroup
	)
	each := int32(min((limit+shards-1)/shards, 1<<20)) //nolint:gosec // min bounds it.
	for n := range uint32(shards) {
		calls.Go(func() {
			in := t.queryInput(shardID(n), since)
			in.ScanIndexForward, in.Limit = new(false), &each
			page, err := t.client.Query(ctx, in)
			if found[n], errs[n] = t.decode(page, err); len(found[n]) > 0 && len(page.LastEvaluatedKey) > 0 {
				stopped[n] = sortKey(found[n][len(found[n])-1])
			}
			if errs[n] == nil {
				errs[n] = t.verify(ctx, found[n])
			}
		})
	}
	calls.Wait()
	if err := cmp.Or(errs[:]...); err != nil {
		return nil, false, err
	}
	// Before the point at which the first shard stopped, the list would have holes.
	from := slices.Max(stopped[:])
	all := slices.DeleteFunc(slices.Concat(found[:]...), func(e audit.Entry) bool { return sortKey(e) < from })
	slices.SortFunc(all, func(a, b audit.Entry) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	return all[max(0, len(all)-limit):], from != "" || len(all) > limit, nil
}
