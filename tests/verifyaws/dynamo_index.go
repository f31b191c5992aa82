package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
)

// These checks run against a live server to verify the index and scan behavior that claimonce uses to find records that
// need a reconciler or an operator. The index is a sparse GSI, partitioned by shard and sorted by time.

// checkSparseIndex verifies that an item appears in the index only while it has both index keys.
func checkSparseIndex(ctx context.Context, w *awsEnv) error {
	shard, listed, plain := w.uniqueName(), w.uniqueName(), w.uniqueName()
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(plain), attrAt: numberAttr("5")}); err != nil {
		return err
	}
	err := w.putItem(ctx, dynamoItem{
		"id": stringAttr(listed), attrShard: stringAttr(shard), attrAt: numberAttr("7"), "revision": stringAttr("r"),
	})
	if err != nil {
		return err
	}
	if err := eventually(ctx, indexTimeout, func() error { return w.wantIndexed(ctx, shard, listed) }); err != nil {
		return err
	}
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(listed), attrAt: numberAttr("7")}); err != nil {
		return err
	}
	return eventually(ctx, indexTimeout, func() error { return w.wantIndexed(ctx, shard) })
}

// indexTimeout is how long to wait for an index to catch up. AWS documents no limit.
const indexTimeout = 20 * time.Second

func (e *awsEnv) queryIndex(ctx context.Context, shard string) ([]dynamoItem, error) {
	out, err := e.dynamo.Query(ctx, &dynamodb.QueryInput{
		TableName: &e.table.name, IndexName: aws.String(indexName),
		KeyConditionExpression:    aws.String(attrShard + " = :s"),
		ExpressionAttributeValues: dynamoItem{":s": stringAttr(shard)},
	})
	if err != nil {
		return nil, err
	}
	return out.Items, nil
}

func (e *awsEnv) wantIndexed(ctx context.Context, shard string, want ...string) error {
	items, err := e.queryIndex(ctx, shard)
	if err != nil {
		return err
	}
	var got []string
	for _, it := range items {
		got = append(got, attrValue(it, "id"))
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		return factDisprovedf("the index has %v, want %v", got, want)
	}
	return nil
}

// checkKeysOnlyIndex verifies that an index query returns only the table and index keys, ordered by the sort key.
func checkKeysOnlyIndex(ctx context.Context, w *awsEnv) error {
	shard := w.uniqueName()
	var want []string
	for _, at := range []int{9, 10, 200} { // Sorted as strings, 10 would come first.
		id := w.uniqueName()
		want = append(want, id)
		err := w.putItem(ctx, dynamoItem{
			"id": stringAttr(id), attrShard: stringAttr(shard), attrAt: numberAttr(strconv.Itoa(at)),
			"revision": stringAttr("r"),
		})
		if err != nil {
			return err
		}
	}
	if err := eventually(ctx, indexTimeout, func() error { return w.wantIndexed(ctx, shard, want...) }); err != nil {
		return err
	}
	var items []dynamoItem
	err := eventually(ctx, indexTimeout, func() (err error) { // A later query may hit a lagging replica.
		items, err = w.queryIndex(ctx, shard)
		if err == nil && len(items) != len(want) {
			return factDisprovedf("the index has %d items, want %d", len(items), len(want))
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, it := range items {
		if len(it) != 3 || attrValue(it, attrShard) != shard || attrValue(it, attrAt) == "" {
			return factDisprovedf("the index returned %v, want only the three keys", it)
		}
	}
	return nil
}

// checkIndexFollowsWrites verifies that changing an item's index key moves it within the index, and that deleting the
// item removes it from the index.
func checkIndexFollowsWrites(ctx context.Context, w *awsEnv) error {
	id, from, to := w.uniqueName(), w.uniqueName(), w.uniqueName()
	for _, shard := range []string{from, to} {
		if err := w.putItem(ctx, dynamoItem{
			"id": stringAttr(id), attrShard: stringAttr(shard), attrAt: numberAttr("1"),
		}); err != nil {
			return err
		}
		if err := eventually(ctx, indexTimeout, func() error { return w.wantIndexed(ctx, shard, id) }); err != nil {
			return err
		}
	}
	if err := eventually(ctx, indexTimeout, func() error { return w.wantIndexed(ctx, from) }); err != nil {
		return err
	}
	_, err := w.dynamo.DeleteItem(ctx, &dynamodb.DeleteItemInput{
		TableName: &w.table.name, Key: dynamoItem{"id": stringAttr(id)},
	})
	if err != nil {
		return err
	}
	return eventually(ctx, indexTimeout, func() error { return w.wantIndexed(ctx, to) })
}

// checkQueryPagination verifies that a paginated query returns each item in its range exactly once, even if a page
// boundary falls between items with equal sort keys.
func checkQueryPagination(ctx context.Context, w *awsEnv) error {
	shard := w.uniqueName()
	var ids []string
	for _, at := range []string{"1", "2", "3", "3", "3", "4"} {
		id := w.uniqueName()
		ids = append(ids, id)
		if err := w.putItem(ctx, dynamoItem{
			"id": stringAttr(id), attrShard: stringAttr(shard), attrAt: numberAttr(at),
		}); err != nil {
			return err
		}
	}
	return eventually(ctx, indexTimeout, func() error {
		got, err := w.queryInPagesOfTwo(ctx, shard, "2")
		if err != nil {
			return err
		}
		return wantSameElements("the pages", got, ids[1:])
	})
}

// queryInPagesOfTwo reads a shard starting at the given sort key. Like the store, it builds each page's start key from
// the table key and the two index keys.
func (e *awsEnv) queryInPagesOfTwo(ctx context.Context, shard, from string) (ids []string, err error) {
	in := &dynamodb.QueryInput{
		TableName: &e.table.name, IndexName: aws.String(indexName), Limit: aws.Int32(2),
		KeyConditionExpression:    aws.String(attrShard + " = :s AND " + attrAt + " >= :from"),
		ExpressionAttributeValues: dynamoItem{":s": stringAttr(shard), ":from": numberAttr(from)},
	}
	for range maxPages {
		out, err := e.dynamo.Query(ctx, in)
		if err != nil {
			return nil, err
		}
		if len(out.Items) > 2 {
			return nil, factDisprovedf("a page with a limit of 2 has %d items", len(out.Items))
		}
		for _, it := range out.Items {
			ids = append(ids, attrValue(it, "id"))
		}
		last := out.LastEvaluatedKey
		if len(last) == 0 {
			return ids, nil
		}
		in.ExclusiveStartKey = dynamoItem{"id": last["id"], attrShard: stringAttr(shard), attrAt: last[attrAt]}
	}
	return nil, factDisprovedf("the query did not finish within %d pages", maxPages)
}

// putTaggedItems writes n items with a unique tag, so that a scan can distinguish them from other checks' items.
func (e *awsEnv) putTaggedItems(ctx context.Context, n int, filler string) (tag string, ids []string, err error) {
	tag = e.uniqueName()
	for range n {
		id := e.uniqueName()
		if err := e.putItem(ctx, dynamoItem{
			"id": stringAttr(id), "state": stringAttr(tag), "filler": stringAttr(filler),
		}); err != nil {
			return "", nil, err
		}
		ids = append(ids, id)
	}
	return tag, ids, nil
}

// scanInputForTag returns a scan request for the IDs of the items with the given tag.
func (e *awsEnv) scanInputForTag(tag string) *dynamodb.ScanInput {
	return &dynamodb.ScanInput{
		TableName: &e.table.name, ConsistentRead: aws.Bool(true), ProjectionExpression: aws.String("id"),
		FilterExpression:          aws.String("attribute_exists(#state) AND #state IN (:other, :tag)"),
		ExpressionAttributeNames:  map[string]string{"#state": "state"},
		ExpressionAttributeValues: dynamoItem{":other": stringAttr("other"), ":tag": stringAttr(tag)},
	}
}

// maxPages keeps a check from looping forever if the server never returns a final page.
const maxPages = 200

// scanAllPages reads every page of a scan. Like the store, it uses only the last ID as the cursor.
func (e *awsEnv) scanAllPages(ctx context.Context, in *dynamodb.ScanInput) (ids []string, pages int, err error) {
	for pages < maxPages {
		out, err := e.dynamo.Scan(ctx, in)
		if err != nil {
			return nil, 0, err
		}
		pages++
		if in.Limit != nil && out.ScannedCount > *in.Limit {
			return nil, 0, factDisprovedf("a page with a limit of %d read %d items", *in.Limit, out.ScannedCount)
		}
		for _, it := range out.Items {
			if len(it) != 1 {
				return nil, 0, factDisprovedf("a scan for ids returned %d attributes", len(it))
			}
			ids = append(ids, attrValue(it, "id"))
		}
		if len(out.LastEvaluatedKey) == 0 {
			return ids, pages, nil
		}
		in.ExclusiveStartKey = dynamoItem{"id": out.LastEvaluatedKey["id"]}
	}
	return nil, 0, factDisprovedf("the scan did not finish within %d pages", maxPages)
}

// wantSameElements checks that got and want have the same elements, ignoring order.
func wantSameElements(what string, got, want []string) error {
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		return factDisprovedf("%s returned %v, want %v", what, got, want)
	}
	return nil
}

// checkParallelScan verifies that a parallel scan returns each matching item exactly once across all segments.
func checkParallelScan(ctx context.Context, w *awsEnv) error {
	const segments = 4
	tag, want, err := w.putTaggedItems(ctx, 24, "x")
	if err != nil {
		return err
	}
	if _, _, err := w.putTaggedItems(ctx, 8, "for the filter to drop"); err != nil {
		return err
	}
	var got []string
	for segment := range int32(segments) {
		in := w.scanInputForTag(tag)
		in.Segment = &segment
		in.TotalSegments = aws.Int32(segments)
		in.Limit = aws.Int32(5)
		ids, _, err := w.scanAllPages(ctx, in)
		if err != nil {
			return err
		}
		got = append(got, ids...)
	}
	return wantSameElements("the segments", got, want)
}

// checkScanPageLimit verifies that without a Limit, a scan page ends after reading 1 MB, no matter how little of that
// data is returned.
func checkScanPageLimit(ctx context.Context, w *awsEnv) error {
	tag, want, err := w.putTaggedItems(ctx, 5, strings.Repeat("x", 300<<10))
	if err != nil {
		return err
	}
	got, pages, err := w.scanAllPages(ctx, w.scanInputForTag(tag))
	if err != nil {
		return err
	}
	if pages == 1 {
		return factDisprovedf("the scan read 1.5 MB in a single page")
	}
	return wantSameElements("the pages", got, want)
}
