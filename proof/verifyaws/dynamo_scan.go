package main

import (
	"context"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
)

// putMarked writes n items with a new mark, by which a scan tells them from the items of other checks.
func (w *world) putMarked(ctx context.Context, n int, filler string) (mark string, ids []string, err error) {
	mark = w.next()
	for range n {
		id := w.next()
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

// mostPages ends a check on a server whose pages never end.
const mostPages = 200

// scan reads all pages. Like the store, it keeps only the last id between two pages.
func (w *world) scan(ctx context.Context, in *dynamodb.ScanInput) (ids []string, pages int, err error) {
	for pages < mostPages {
		out, err := w.dynamo.Scan(ctx, in)
		if err != nil {
			return nil, 0, err
		}
		pages++
		if in.Limit != nil && out.ScannedCount > *in.Limit {
			return nil, 0, seen("a page with the limit %d read %d items", *in.Limit, out.ScannedCount)
		}
		for _, it := range out.Items {
			if len(it) != 1 {
				return nil, 0, seen("a scan for ids returned %d attributes", len(it))
			}
			ids = append(ids, value(it, "id"))
		}
		if len(out.LastEvaluatedKey) == 0 {
			return ids, pages, nil
		}
		in.ExclusiveStartKey = item{"id": out.LastEvaluatedKey["id"]}
	}
	return nil, 0, seen("the scan had not ended after %d pages", mostPages)
}

// eachOnce compares two lists in any order.
func eachOnce(what string, got, want []string) error {
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		return seen("%s returned %v, not %v", what, got, want)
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
		in.Segment, in.TotalSegments, in.Limit = &segment, aws.Int32(segments), aws.Int32(5)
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
		return seen("one page read 1.5 MB")
	}
	return eachOnce("the pages", got, want)
}
