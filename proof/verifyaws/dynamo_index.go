package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
)

// sparseIndex: the index holds an item only while that has both of the index's keys.
func sparseIndex(ctx context.Context, w *world) error {
	shard, listed, plain := w.next(), w.next(), w.next()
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
		return seen("the index has %v, not %v", got, want)
	}
	return nil
}

// keysOnly: the index brings the keys of table and index, in the order of its sort key, and nothing else.
func keysOnly(ctx context.Context, w *world) error {
	shard := w.next()
	var want []string
	for _, at := range []int{9, 10, 200} { // as text, 10 would come first
		id := w.next()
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
			return seen("the index brought %v", it)
		}
	}
	return nil
}

// indexFollows: a put with another index key moves the item in the index, and a delete removes it.
func indexFollows(ctx context.Context, w *world) error {
	id, from, to := w.next(), w.next(), w.next()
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
	shard := w.next()
	var ids []string
	for _, at := range []string{"1", "2", "3", "3", "3", "4"} {
		id := w.next()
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
	for range mostPages {
		out, err := w.dynamo.Query(ctx, in)
		if err != nil {
			return nil, err
		}
		if len(out.Items) > 2 {
			return nil, seen("a page with the limit 2 has %d items", len(out.Items))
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
	return nil, seen("the query had not ended after %d pages", mostPages)
}
