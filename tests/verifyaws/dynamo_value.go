package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// These checks run against a live server to verify claimonce's assumptions about DynamoDB values, size limits and
// billing.

// wantCurrentDateHeader checks that the Date header is within a minute of the local clock. The store uses that header
// to detect clock skew, and a larger skew would delay the takeover of expired claims.
func wantCurrentDateHeader(h http.Header) error {
	at, err := http.ParseTime(h.Get("Date"))
	switch {
	case err != nil:
		return fmt.Errorf("has an invalid Date header %q", h.Get("Date"))
	case h.Get("Age") != "":
		return fmt.Errorf("came from a cache: its Age is %q", h.Get("Age"))
	}
	if off := time.Since(at); off < -time.Minute || off > time.Minute {
		return fmt.Errorf("has a Date header that differs from the local clock by %v: one of the clocks is wrong",
			off.Round(time.Second))
	}
	return nil
}

// checkNumberRoundTrip verifies that 64-bit integers are stored without loss of precision.
func checkNumberRoundTrip(ctx context.Context, w *awsEnv) error {
	numbers := []string{"0", "9007199254740993", "9223372036854775807", "-9223372036854775808", "1700000000000"}
	for _, want := range numbers {
		it, err := w.wantItemRoundTrip(ctx, numberAttr(want))
		if err != nil {
			return err
		}
		if got := attrValue(it, "v"); got != want {
			return factDisprovedf("%s came back as %s", want, got)
		}
	}
	return nil
}

// checkStringRoundTrip verifies that UTF-8 strings (including IDs) and arbitrary bytes are returned unchanged.
func checkStringRoundTrip(ctx context.Context, w *awsEnv) error {
	odd := "é 日本 😀 \x00\x01\u007f \"'\\/ \u2028\ufffd"
	it, err := w.wantItemRoundTrip(ctx, stringAttr(odd))
	if err != nil {
		return err
	}
	if got := attrValue(it, "v"); got != odd {
		return factDisprovedf("%q came back as %q", odd, got)
	}
	all := make([]byte, 256)
	for i := range all {
		all[i] = byte(i)
	}
	if it, err = w.wantItemRoundTrip(ctx, binaryAttr(all)); err != nil {
		return err
	}
	if got, _ := it["v"].(*types.AttributeValueMemberB); got == nil || !bytes.Equal(got.Value, all) {
		return factDisprovedf("the bytes 0 to 255 came back as %v", it["v"])
	}
	id := w.uniqueName() + "/é😀\x01:é" // Unicode normalization would change the final, decomposed letter.
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id)}); err != nil {
		return err
	}
	if it, err = w.getItem(ctx, id); err == nil && attrValue(it, "id") != id {
		return factDisprovedf("the id %q came back as %q", id, attrValue(it, "id"))
	}
	return err
}

// checkEmptyValues verifies that empty strings, binary values, lists and maps can be stored and read back.
func checkEmptyValues(ctx context.Context, w *awsEnv) error {
	for name, v := range map[string]types.AttributeValue{
		"text": stringAttr(""), "bytes": binaryAttr([]byte{}),
		"list":           &types.AttributeValueMemberL{Value: []types.AttributeValue{}},
		"map":            &types.AttributeValueMemberM{Value: dynamoItem{}},
		"bytes in a map": &types.AttributeValueMemberM{Value: dynamoItem{"body": binaryAttr([]byte{})}},
	} {
		it, err := w.wantItemRoundTrip(ctx, v)
		if err != nil {
			return fmt.Errorf("empty %s: %w", name, err)
		}
		if it["v"] == nil {
			return factDisprovedf("empty %s was missing when read back", name)
		}
	}
	return nil
}

func (e *awsEnv) wantItemRoundTrip(ctx context.Context, v types.AttributeValue) (dynamoItem, error) {
	id := e.uniqueName()
	if err := e.putItem(ctx, dynamoItem{"id": stringAttr(id), "v": v}); err != nil {
		return nil, err
	}
	return e.getItem(ctx, id)
}

const (
	writeUnitBytes = 1024
	maxItemBytes   = 400 << 10
	maxIDBytes     = 2048
)

// itemOfSize returns an item of the given size in bytes. As AWS documents, both attribute names and values count.
func itemOfSize(id string, size int) dynamoItem {
	return dynamoItem{"id": stringAttr(id), "body": binaryAttr(make([]byte, size-len("id")-len(id)-len("body")))}
}

// checkMaxItemSize verifies that an item of exactly 409,600 bytes is accepted.
func checkMaxItemSize(ctx context.Context, w *awsEnv) error {
	if err := w.putItem(ctx, itemOfSize(w.uniqueName(), maxItemBytes)); err != nil {
		if errorCode(err) == "ValidationException" {
			return factDisprovedf("an item of %d bytes was rejected: %v", maxItemBytes, err)
		}
		return err
	}
	return nil
}

// checkItemTooLarge verifies that an item one byte over the limit causes a ValidationException with the message that
// the store looks for.
func checkItemTooLarge(ctx context.Context, w *awsEnv) error {
	err := w.putItem(ctx, itemOfSize(w.uniqueName(), maxItemBytes+1))
	if e := wantErrorCode("an item of 409,601 bytes", err, "ValidationException"); e != nil {
		return e
	}
	if !strings.Contains(err.Error(), "maximum allowed size") {
		return factDisprovedf("the error message is %q, but the store looks for \"maximum allowed size\"", err)
	}
	return nil
}

// checkWriteUnits verifies that a write consumes one unit per 1,024 bytes, rounded up.
func checkWriteUnits(ctx context.Context, w *awsEnv) error {
	for _, c := range []struct {
		size int
		want float64
	}{{writeUnitBytes, 1}, {writeUnitBytes + 1, 2}, {2 * writeUnitBytes, 2}, {2*writeUnitBytes + 1, 3}} {
		got, err := w.consumedWriteUnits(ctx, itemOfSize(w.uniqueName(), c.size))
		if err != nil {
			return err
		}
		if got != c.want {
			return factDisprovedf("a write of %d bytes was billed %g units, want %g", c.size, got, c.want)
		}
	}
	return nil
}

// checkListAndMapSizeOverhead verifies that a list or map has an overhead of 3 bytes plus 1 byte per element.
func checkListAndMapSizeOverhead(ctx context.Context, w *awsEnv) error {
	const elements = 10
	for _, kind := range []string{"list", "map"} {
		for over, want := range []float64{1, 2} {
			id := w.uniqueName()
			names, v := nestedValue(kind, elements)
			size := len("id") + len(id) + len("v") + 3 + elements + names + len("body")
			got, err := w.consumedWriteUnits(ctx,
				dynamoItem{"id": stringAttr(id), "v": v, "body": binaryAttr(make([]byte, writeUnitBytes-size+over))})
			if err != nil {
				return err
			}
			if got != want {
				return factDisprovedf("an item with a %s and a total size of %d bytes was billed %g units, want %g",
					kind, writeUnitBytes+over, got, want)
			}
		}
	}
	return nil
}

// nestedValue returns a list or map of one-byte elements, along with the total size of its names and values.
func nestedValue(kind string, elements int) (size int, v types.AttributeValue) {
	list, m := []types.AttributeValue{}, dynamoItem{}
	for i := range elements {
		list = append(list, stringAttr("x"))
		m[string(rune('a'+i))] = stringAttr("x")
	}
	if kind == "list" {
		return elements, &types.AttributeValueMemberL{Value: list}
	}
	return 2 * elements, &types.AttributeValueMemberM{Value: m}
}

func (e *awsEnv) consumedWriteUnits(ctx context.Context, it dynamoItem) (float64, error) {
	out, err := e.dynamo.PutItem(ctx, &dynamodb.PutItemInput{
		TableName: &e.table.name, Item: it, ReturnConsumedCapacity: types.ReturnConsumedCapacityTotal,
	})
	if err != nil {
		return 0, err
	}
	if out.ConsumedCapacity == nil {
		return 0, factDisprovedf("the response does not report the consumed capacity")
	}
	return aws.ToFloat64(out.ConsumedCapacity.CapacityUnits), nil
}

// checkMaxKeySize verifies that a partition key is limited to 2,048 bytes.
func checkMaxKeySize(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName() + "é"
	id += strings.Repeat("x", maxIDBytes-len(id))
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id)}); errorCode(err) == "ValidationException" {
		return factDisprovedf("an id of %d bytes was rejected: %v", maxIDBytes, err)
	} else if err != nil {
		return err
	}
	return wantErrorCode("an id of 2,049 bytes", w.putItem(ctx, dynamoItem{"id": stringAttr(id + "x")}),
		"ValidationException")
}
