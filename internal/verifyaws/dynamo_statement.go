package main

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// Statements are written as store/dynamo writes them with GroupCommit.

// statement has the table's name in place of %s.
func (w *world) statement(format string, values ...types.AttributeValue) types.BatchStatementRequest {
	return types.BatchStatementRequest{
		Statement: aws.String(fmt.Sprintf(format, `"`+w.table.name+`"`)), Parameters: values,
		ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
	}
}

func (w *world) insert(id, revision string) types.BatchStatementRequest {
	return w.statement(`INSERT INTO %s VALUE {'id':?,'schema':?,'revision':?}`, text(id), number("1"), text(revision))
}

func (w *world) update(id, from, to string) types.BatchStatementRequest {
	return w.statement(`UPDATE %s SET "revision"=? WHERE "id"=? AND "revision"=? AND "schema"<=?`,
		text(to), text(id), text(from), number("1"))
}

// fates are the codes of a batch's answers, ok for success, and the revisions of the items that came with refusals.
func fates(
	ctx context.Context, c *dynamodb.Client, batch ...types.BatchStatementRequest,
) (codes, revisions []string, err error) {
	out, err := c.BatchExecuteStatement(ctx, &dynamodb.BatchExecuteStatementInput{Statements: batch})
	if err != nil {
		return nil, nil, err
	}
	for _, r := range out.Responses {
		code, revision := "ok", ""
		if r.Error != nil {
			code, revision = string(r.Error.Code), value(r.Error.Item, "revision")
		}
		codes, revisions = append(codes, code), append(revisions, revision)
	}
	return codes, revisions, nil
}

const (
	duplicate = string(types.BatchStatementErrorCodeEnumDuplicateItem)
	refusal   = string(types.BatchStatementErrorCodeEnumConditionalCheckFailed)
)

func (w *world) wantFates(ctx context.Context, want []string, batch ...types.BatchStatementRequest) error {
	got, _, err := fates(ctx, w.dynamo, batch...)
	if err == nil && !slices.Equal(got, want) {
		return seen("the answers are %v, not %v", got, want)
	}
	return err
}

func (w *world) wantRevision(ctx context.Context, id, want string) error {
	it, err := w.get(ctx, id)
	if got := value(it, "revision"); err == nil && got != want {
		return seen("the revision is %q, not %q", got, want)
	}
	return err
}

// statementsAlone: each statement in a batch of 25 succeeds or fails alone, and the responses keep their order.
func statementsAlone(ctx context.Context, w *world) error {
	a, b := w.next(), w.next()
	if err := w.wantFates(ctx, []string{"ok", "ok"}, w.insert(a, "a1"), w.insert(b, "b1")); err != nil {
		return err
	}
	batch, want := []types.BatchStatementRequest{w.insert(a, "a2"), w.update(b, "b1", "b2")}, []string{duplicate, "ok"}
	for len(batch) < 25 {
		id := w.next()
		if len(batch)%5 == 0 {
			batch, want = append(batch, w.update(id, "x", "y")), append(want, refusal)
		} else {
			batch, want = append(batch, w.insert(id, "c")), append(want, "ok")
		}
	}
	if err := w.wantFates(ctx, want, batch...); err != nil {
		return err
	}
	return w.wantRevision(ctx, b, "b2")
}

// insertOnce: an INSERT is refused by whatever is there, an expired item too, and changes nothing.
func insertOnce(ctx context.Context, w *world) error {
	id := w.next()
	if err := w.put(ctx, item{"id": text(id), "revision": text("old"), "expires_at": number("1")}); err != nil {
		return err
	}
	if err := w.wantFates(ctx, []string{duplicate}, w.insert(id, "new")); err != nil {
		return err
	}
	return w.wantRevision(ctx, id, "old")
}

// updateInWhole: one UPDATE sets and removes many attributes, even missing ones and those with reserved names. Every
// kind of value comes back unchanged.
func updateInWhole(ctx context.Context, w *world) error {
	id := w.next()
	before := item{"id": text(id), "schema": number("1"), "revision": text("r1")}
	removed := []string{"owner", "result", "window", "attempt", "expires_at"}
	for _, name := range removed[:3] {
		before[name] = text("old")
	}
	if err := w.put(ctx, before); err != nil {
		return err
	}
	after := item{
		"schema": number("1"), "revision": text("r2"), "key": text("é\x00'\"?"),
		"fence": number("9007199254740993"), "doubtful": &types.AttributeValueMemberBOOL{Value: true},
		"marks": &types.AttributeValueMemberL{Value: []types.AttributeValue{
			&types.AttributeValueMemberM{Value: item{"step": text(""), "body": bytesOf([]byte{0, 255})}},
			&types.AttributeValueMemberL{Value: []types.AttributeValue{}},
		}},
	}
	var change strings.Builder
	var values []types.AttributeValue
	for _, name := range []string{"schema", "revision", "key", "fence", "doubtful", "marks"} {
		change.WriteString(` SET "` + name + `"=?`)
		values = append(values, after[name])
	}
	for _, name := range removed {
		change.WriteString(` REMOVE "` + name + `"`)
	}
	update := w.statement(`UPDATE %s`+change.String()+` WHERE "id"=? AND "revision"=? AND "schema"<=?`,
		append(values, text(id), text("r1"), number("1"))...)
	if err := w.wantFates(ctx, []string{"ok"}, update); err != nil {
		return err
	}
	after["id"] = text(id)
	it, err := w.get(ctx, id)
	if err == nil && !reflect.DeepEqual(it, after) {
		return seen("the item has %d attributes and revision %q, and is not the one that was to be written, of %d",
			len(it), value(it, "revision"), len(after))
	}
	return err
}

// updateRefused: an UPDATE at another revision changes nothing and returns the item. It never creates a missing item.
func updateRefused(ctx context.Context, w *world) error {
	id, none := w.next(), w.next()
	if err := w.put(ctx, item{"id": text(id), "schema": number("1"), "revision": text("r2")}); err != nil {
		return err
	}
	codes, revisions, err := fates(ctx, w.dynamo, w.update(id, "r1", "r3"), w.update(none, "r1", "r3"))
	if err != nil {
		return err
	}
	if !slices.Equal(codes, []string{refusal, refusal}) || !slices.Equal(revisions, []string{"r2", ""}) {
		return seen("the answers are %v with the revisions %q", codes, revisions)
	}
	if it, err := w.get(ctx, none); err != nil || len(it) > 0 {
		return errorOr(err, "the refused UPDATE made an item")
	}
	return w.wantRevision(ctx, id, "r2")
}

func errorOr(err error, what string) error {
	if err != nil {
		return err
	}
	return seen("%s", what)
}

// batchMeetsItself: when the SDK retries a batch after a lost response, each statement is refused and the batch's own
// writes are stored.
func batchMeetsItself(ctx context.Context, w *world) error {
	client := w.through(func(base aws.HTTPClient) aws.HTTPClient { return &loser{base: base} })
	claimed, completed := w.next(), w.next()
	if err := w.put(ctx, item{"id": text(completed), "schema": number("1"), "revision": text("r1")}); err != nil {
		return err
	}
	codes, revisions, err := fates(ctx, client, w.insert(claimed, "own"), w.update(completed, "r1", "own"))
	if err != nil {
		return err
	}
	if !slices.Equal(codes, []string{duplicate, refusal}) || revisions[1] != "own" {
		return seen("the repeat's answers are %v with the revisions %q", codes, revisions)
	}
	return w.wantRevision(ctx, claimed, "own")
}

// manyReadAtOnce: a consistent BatchGetItem has what was confirmed before it, and leaves out what is not there.
func manyReadAtOnce(ctx context.Context, w *world) error {
	keys, want := []item{{"id": text(w.next())}}, map[string]string{}
	for i := range 24 {
		id, revision := w.next(), fmt.Sprint("r", i)
		if err := w.put(ctx, item{"id": text(id), "revision": text(revision)}); err != nil {
			return err
		}
		keys, want[id] = append(keys, item{"id": text(id)}), revision
	}
	out, err := w.dynamo.BatchGetItem(ctx, &dynamodb.BatchGetItemInput{
		RequestItems: map[string]types.KeysAndAttributes{w.table.name: {Keys: keys, ConsistentRead: aws.Bool(true)}},
	})
	if err != nil {
		return err
	}
	got := map[string]string{}
	for _, it := range out.Responses[w.table.name] {
		got[value(it, "id")] = value(it, "revision")
	}
	if len(out.UnprocessedKeys) == 0 && !reflect.DeepEqual(got, want) {
		return seen("the read brought %d items, not the %d that are there as they are", len(got), len(want))
	}
	return nil
}

// statementUnits: a statement is billed as the single write is.
func statementUnits(ctx context.Context, w *world) error {
	for size, want := range map[int]float64{unit: 1, unit + 1: 2} {
		it := sized(w.next(), size)
		var names []string
		var values []types.AttributeValue
		for name, v := range it {
			names, values = append(names, "'"+name+"':?"), append(values, v)
		}
		out, err := w.dynamo.BatchExecuteStatement(ctx, &dynamodb.BatchExecuteStatementInput{
			ReturnConsumedCapacity: types.ReturnConsumedCapacityTotal,
			Statements: []types.BatchStatementRequest{
				w.statement(`INSERT INTO %s VALUE {`+strings.Join(names, ",")+`}`, values...),
			},
		})
		if err != nil {
			return err
		}
		got := 0.0
		for _, c := range out.ConsumedCapacity {
			got += aws.ToFloat64(c.CapacityUnits)
		}
		if got != want {
			return seen("an INSERT of %d bytes was billed %g units, not %g", size, got, want)
		}
	}
	return nil
}
