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

// sparseIndex: the index holds an item only while that has both of the index's keys.
func sparseIndex(ctx context.Context, w *world) error {
	shard, listed, plain := w.newName(), w.newName(), w.newName()
	if err := w.put(ctx, item{"id": text(plain), attrAt: number("5")}); err != nil {
		return err
	}
	err := w.put(ctx, item{"id": text(listed), attrShard: text(shard), attrAt: number("7"), "revision": text("r")})
	if err != nil {
		return err
	}
	if err := within(ctx, indexTime, func() error { return w.indexed(ctx, shard, listed) }); err != nil {
		return err
	}
	if err := w.put(ctx, item{"id": text(listed), attrAt: number("7")}); err != nil {
		return err
	}
	return within(ctx, indexTime, func() error { return w.indexed(ctx, shard) })
}

// indexTime is how long to wait for an index to catch up. AWS documents no bound.
const indexTime = 20 * time.Second

func (w *world) query(ctx context.Context, shard string) ([]item, error) {
	out, err := w.dynamo.Query(ctx, &dynamodb.QueryInput{
		TableName: &w.table.name, IndexName: aws.String(indexName),
		KeyConditionExpression:    aws.String(attrShard + " = :s"),
		ExpressionAttributeValues: item{":s": text(shard)},
	})
	if err != nil {
		return nil, err
	}
	return out.Items, nil
}

func (w *world) indexed(ctx context.Context, shard string, want ...string) error {
	items, err := w.query(ctx, shard)
	if err != nil {
		return err
	}
	var got []string
	for _, it := range items {
		got = append(got, value(it, "id"))
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		return contradicted("the index has %v, not %v", got, want)
	}
	return nil
}

// keysOnly: the index brings the keys of table and index, in the order of its sort key, and nothing else.
func keysOnly(ctx context.Context, w *world) error {
	shard := w.newName()
	var want []string
	for _, at := range []int{9, 10, 200} { // as text, 10 would come first
		id := w.newName()
		want = append(want, id)
		err := w.put(ctx, item{
			"id": text(id), attrShard: text(shard), attrAt: number(strconv.Itoa(at)), "revision": text("r"),
		})
		if err != nil {
			return err
		}
	}
	if err := within(ctx, indexTime, func() error { return w.indexed(ctx, shard, want...) }); err != nil {
		return err
	}
	items, err := w.query(ctx, shard)
	if err != nil {
		return err
	}
	for _, it := range items {
		if len(it) != 3 || value(it, attrShard) != shard || value(it, attrAt) == "" {
			return contradicted("the index brought %v", it)
		}
	}
	return nil
}

// indexFollows: a put with another index key moves the item in the index, and a delete removes it.
func indexFollows(ctx context.Context, w *world) error {
	id, from, to := w.newName(), w.newName(), w.newName()
	for _, shard := range []string{from, to} {
		if err := w.put(ctx, item{"id": text(id), attrShard: text(shard), attrAt: number("1")}); err != nil {
			return err
		}
		if err := within(ctx, indexTime, func() error { return w.indexed(ctx, shard, id) }); err != nil {
			return err
		}
	}
	if err := within(ctx, indexTime, func() error { return w.indexed(ctx, from) }); err != nil {
		return err
	}
	_, err := w.dynamo.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: &w.table.name, Key: item{"id": text(id)}})
	if err != nil {
		return err
	}
	return within(ctx, indexTime, func() error { return w.indexed(ctx, to) })
}

// queryInPages: the pages of a query return each item in its range once, even if a page ends among equal sort keys.
func queryInPages(ctx context.Context, w *world) error {
	shard := w.newName()
	var ids []string
	for _, at := range []string{"1", "2", "3", "3", "3", "4"} {
		id := w.newName()
		ids = append(ids, id)
		if err := w.put(ctx, item{"id": text(id), attrShard: text(shard), attrAt: number(at)}); err != nil {
			return err
		}
	}
	return within(ctx, indexTime, func() error {
		got, err := w.queryByTwos(ctx, shard, "2")
		if err != nil {
			return err
		}
		return eachOnce("the pages", got, ids[1:])
	})
}

// queryByTwos reads a shard from a sort key on. Like the store, it builds each start key from the three keys.
func (w *world) queryByTwos(ctx context.Context, shard, from string) (ids []string, err error) {
	in := &dynamodb.QueryInput{
		TableName: &w.table.name, IndexName: aws.String(indexName), Limit: aws.Int32(2),
		KeyConditionExpression:    aws.String(attrShard + " = :s AND " + attrAt + " >= :from"),
		ExpressionAttributeValues: item{":s": text(shard), ":from": number(from)},
	}
	for range maxPages {
		out, err := w.dynamo.Query(ctx, in)
		if err != nil {
			return nil, err
		}
		if len(out.Items) > 2 {
			return nil, contradicted("a page with the limit 2 has %d items", len(out.Items))
		}
		for _, it := range out.Items {
			ids = append(ids, value(it, "id"))
		}
		last := out.LastEvaluatedKey
		if len(last) == 0 {
			return ids, nil
		}
		in.ExclusiveStartKey = item{"id": last["id"], attrShard: text(shard), attrAt: last[attrAt]}
	}
	return nil, contradicted("the query had not ended after %d pages", maxPages)
}

// putMarked writes n items with a new mark, by which a scan tells them from the items of other checks.
func (w *world) putMarked(ctx context.Context, n int, filler string) (mark string, ids []string, err error) {
	mark = w.newName()
	for range n {
		id := w.newName()
		if err := w.put(ctx, item{"id": text(id), "state": text(mark), "filler": text(filler)}); err != nil {
			return "", nil, err
		}
		ids = append(ids, id)
	}
	return mark, ids, nil
}

// scanFor asks for the ids of the items with a mark.
func (w *world) scanFor(mark string) *dynamodb.ScanInput {
	return &dynamodb.ScanInput{
		TableName: &w.table.name, ConsistentRead: aws.Bool(true), ProjectionExpression: aws.String("id"),
		FilterExpression:          aws.String("attribute_exists(#state) AND #state IN (:other, :mark)"),
		ExpressionAttributeNames:  map[string]string{"#state": "state"},
		ExpressionAttributeValues: item{":other": text("other"), ":mark": text(mark)},
	}
}

// maxPages ends a check on a server whose pages never end.
const maxPages = 200

// scan reads all pages. Like the store, it keeps only the last id between two pages.
func (w *world) scan(ctx context.Context, in *dynamodb.ScanInput) (ids []string, pages int, err error) {
	for pages < maxPages {
		out, err := w.dynamo.Scan(ctx, in)
		if err != nil {
			return nil, 0, err
		}
		pages++
		if in.Limit != nil && out.ScannedCount > *in.Limit {
			return nil, 0, contradicted("a page with the limit %d read %d items", *in.Limit, out.ScannedCount)
		}
		for _, it := range out.Items {
			if len(it) != 1 {
				return nil, 0, contradicted("a scan for ids returned %d attributes", len(it))
			}
			ids = append(ids, value(it, "id"))
		}
		if len(out.LastEvaluatedKey) == 0 {
			return ids, pages, nil
		}
		in.ExclusiveStartKey = item{"id": out.LastEvaluatedKey["id"]}
	}
	return nil, 0, contradicted("the scan had not ended after %d pages", maxPages)
}

// eachOnce compares two lists in any order.
func eachOnce(what string, got, want []string) error {
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		return contradicted("%s returned %v, not %v", what, got, want)
	}
	return nil
}

// scanInSegments: the pages of all segments together return each matching item once.
func scanInSegments(ctx context.Context, w *world) error {
	const segments = 4
	mark, want, err := w.putMarked(ctx, 24, "x")
	if err != nil {
		return err
	}
	if _, _, err := w.putMarked(ctx, 8, "for the filter to drop"); err != nil {
		return err
	}
	var got []string
	for segment := range int32(segments) {
		in := w.scanFor(mark)
		in.Segment = &segment
		in.TotalSegments = aws.Int32(segments)
		in.Limit = aws.Int32(5)
		ids, _, err := w.scan(ctx, in)
		if err != nil {
			return err
		}
		got = append(got, ids...)
	}
	return eachOnce("the segments", got, want)
}

// pageOfAMegabyte: a scan without a limit stops after reading a megabyte, however little of it is returned.
func pageOfAMegabyte(ctx context.Context, w *world) error {
	mark, want, err := w.putMarked(ctx, 5, strings.Repeat("x", 300<<10))
	if err != nil {
		return err
	}
	got, pages, err := w.scan(ctx, w.scanFor(mark))
	if err != nil {
		return err
	}
	if pages == 1 {
		return contradicted("one page read 1.5 MB")
	}
	return eachOnce("the pages", got, want)
}
