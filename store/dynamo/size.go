package dynamo

import (
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
)

const (
	// itemLimit: https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/Constraints.html
	itemLimit = 400 << 10
	// idLimit of a partition key, in bytes: same page.
	idLimit = 2048
	// resultLimit leaves room for the other attributes at their largest, unless the steps have many long ids.
	resultLimit = itemLimit - 9<<10
	// sentRoom is what a record can grow by when its messages are marked as sent. That write must fit too.
	sentRoom = 64
)

// checkSize refuses an item that DynamoDB cannot hold. The ledger then completes the operation without the body.
func checkSize(it item) error {
	n := itemSize(it)
	if it[attrOutgoing] != nil && it[attrDispatchedAt] == nil {
		n += sentRoom
	}
	if n > itemLimit {
		return fmt.Errorf("%w: an item of %d bytes with its names, where DynamoDB holds %d",
			store.ErrTooLarge, n, itemLimit)
	}
	if n := valueSize(it[attrResult]); n > resultLimit {
		return fmt.Errorf("%w: a result of %d bytes with its headers and messages, where an item has room for %d",
			store.ErrTooLarge, n, resultLimit)
	}
	return nil
}

// itemSize is what an item counts for billing and for the limit, by
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/CapacityUnitCalculations.html
func itemSize(it item) int {
	n := 0
	for name, v := range it {
		n += len(name) + valueSize(v)
	}
	return n
}

// Of a list or map: 3 bytes, and 1 for each element.
const (
	documentOverhead = 3
	elementOverhead  = 1
)

func valueSize(v types.AttributeValue) int {
	switch v := v.(type) {
	case *types.AttributeValueMemberS:
		return len(v.Value)
	case *types.AttributeValueMemberB:
		return len(v.Value)
	case *types.AttributeValueMemberN:
		return numberSize(v.Value)
	case *types.AttributeValueMemberL:
		n := documentOverhead
		for _, e := range v.Value {
			n += elementOverhead + valueSize(e)
		}
		return n
	case *types.AttributeValueMemberM:
		n := documentOverhead
		for name, e := range v.Value {
			n += elementOverhead + len(name) + valueSize(e)
		}
		return n
	}
	return 1 // BOOL and NULL; sets are never written here
}

// numberSize is the size of a whole number: one byte per two significant digits, plus one. The documentation says
// "approximately". Digits are paired from the decimal point, so an even count may span an extra pair. A sign takes a
// byte.
func numberSize(s string) int {
	digits, negative := strings.CutPrefix(s, "-")
	digits = strings.TrimLeft(digits, "0")
	significant := strings.TrimRight(digits, "0")
	if significant == "" {
		return 1
	}
	n := (len(significant)+1)/2 + 1
	if zeros := len(digits) - len(significant); len(significant)%2 == 0 && zeros%2 == 1 {
		n++
	}
	if negative {
		n++
	}
	return n
}
