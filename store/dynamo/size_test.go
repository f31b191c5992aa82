package dynamo_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The rules are those of "DynamoDB item sizes and formats".
func TestSizesFollowTheDocumentedRules(t *testing.T) {
	t.Parallel()
	number := func(s string) types.AttributeValue { return &types.AttributeValueMemberN{Value: s} }
	for name, c := range map[string]struct {
		value types.AttributeValue
		want  int
	}{
		"text counts bytes":          {&types.AttributeValueMemberS{Value: "aü"}, 3},
		"raw bytes":                  {&types.AttributeValueMemberB{Value: []byte{0, 1, 2}}, 3},
		"boolean":                    {&types.AttributeValueMemberBOOL{Value: true}, 1},
		"one digit":                  {number("7"), 2},
		"two digits":                 {number("42"), 2},
		"three digits":               {number("123"), 3},
		"trailing zeros are trimmed": {number("1000000"), 2},
		"pairs begin at the point":   {number("120"), 3},
		"milliseconds":               {number("1796126400123"), 8},
		"zero":                       {number("0"), 1},
		"a sign":                     {number("-42"), 3},
		"empty list":                 {&types.AttributeValueMemberL{}, 3},
		"list": {&types.AttributeValueMemberL{Value: []types.AttributeValue{
			number("7"), &types.AttributeValueMemberS{Value: "ab"},
		}}, 3 + (1 + 2) + (1 + 2)},
		"map": {&types.AttributeValueMemberM{Value: dynamo.Item{"abc": number("7")}}, 3 + 1 + 3 + 2},
	} {
		if got := dynamo.SizeOf(c.value); got != c.want {
			t.Errorf("%s: got %d bytes, want %d", name, got, c.want)
		}
	}
	got, want := dynamo.ItemSize(dynamo.Item{"id": &types.AttributeValueMemberS{Value: "abc"}, "n": number("7")}),
		2+3+1+2
	if got != want {
		t.Errorf("item: got %d bytes, want names and values: %d", got, want)
	}
}

func TestDDB12_SizeIsCheckedBeforeTheWriteWithAllMetadata(t *testing.T) {
	t.Parallel()
	rec := samples()["completed"]
	rec.Key.ID = strings.Repeat("k", 255)
	rec.Result = &store.Result{Body: []byte(strings.Repeat("x", 390<<10))}
	rec.Reason = "x"
	rec.Reason += strings.Repeat("x", dynamo.ItemLimit-dynamo.ItemSize(mustEncode(t, rec)))
	if _, err := dynamo.Encode(&rec); err != nil {
		t.Errorf("an item of exactly the limit: %v", err)
	}
	rec.Result.Body = append(rec.Result.Body, 'x')
	if _, err := dynamo.Encode(&rec); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("one byte more than the limit: got %v, want ErrTooLarge", err)
	}
	rec = samples()["claimed"]
	rec.Reason = strings.Repeat("x", dynamo.ItemLimit)
	if _, err := dynamo.Encode(&rec); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("a record without a result: got %v, want ErrTooLarge", err)
	}
}

// Otherwise a record could complete, but never say that its messages are sent.
func TestRecordWithUnsentMessagesKeepsRoomToMarkThemSent(t *testing.T) {
	t.Parallel()
	rec := samples()["sending_much"]
	rec.Reason = "x"
	rec.Reason += strings.Repeat("x", dynamo.ItemLimit-dynamo.ItemSize(mustEncode(t, rec)))
	if _, err := dynamo.Encode(&rec); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("a full item with unsent messages: got %v, want ErrTooLarge", err)
	}
}
