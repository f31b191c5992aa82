package ddbd

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// Transaction limits, from
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/transaction-apis.html
const (
	maxTransactItems   = 100
	maxTransactBytes   = 4 << 20
	transactCostFactor = 2 // every read and write is billed twice
)

type transactItem struct {
	Put, Update, Delete, ConditionCheck *writeInput
}

// operation returns the operation that i specifies, or an error if it does not specify exactly one.
func (i transactItem) operation() (kind itemWriteKind, in *writeInput, err error) {
	n := 0
	for k, w := range []*writeInput{i.Put, i.Update, i.Delete, i.ConditionCheck} {
		if w != nil {
			kind, in = itemWriteKind(k), w
			n++
		}
	}
	if n != 1 {
		return 0, nil, validationError("TransactItems can only contain one of Check, Put, Update or Delete")
	}
	return kind, in, nil
}

type cancellationReason struct {
	Code    string
	Message string    `json:",omitempty"`
	Item    attr.Item `json:",omitempty"`
}

type transactOutput struct {
	ConsumedCapacity []*consumedCapacity `json:",omitempty"`
}

func (s *Server) transactWriteItems(in *transactWriteInput) (any, error) {
	if err := in.check(); err != nil {
		return nil, err
	}
	if out, err := s.replayTransaction(in); out != nil || err != nil {
		return out, err
	}
	tx, err := s.prepareTransaction(in)
	if err != nil {
		return nil, err
	}
	reasons := tx.evaluate()
	meters := tx.meterCapacity()
	meters.addToUsage()
	if err := transactionCanceledError(reasons); err != nil {
		return nil, err
	}
	for _, op := range tx.ops {
		if op.kind != kindCheck {
			s.commitItemWrite(op.validatedItemWrite, op.old, op.item)
		}
	}
	s.rememberTransactionToken(in, tx)
	return &transactOutput{ConsumedCapacity: meters.consumedCapacity(in.ReturnConsumedCapacity, true)}, nil
}

func checkTransactCount(n int) error {
	switch {
	case n == 0:
		return invalidValueError("'[]'", "transactItems", "Member must have length greater than or equal to 1")
	case n > maxTransactItems:
		return invalidValueError(fmt.Sprintf("'[%d items]'", n),
			"transactItems", fmt.Sprintf("Member must have length less than or equal to %d", maxTransactItems))
	}
	return nil
}

// transaction is a TransactWriteItems request in progress.
type transaction struct{ ops []*transactOp }

// transactOp is one operation of a transaction, along with the existing item and the item that would replace it.
type transactOp struct {
	*validatedItemWrite
	keyErr          error // non-nil if the key or item is invalid for the table
	conditionFailed bool
	old             attr.Item
	item            attr.Item
}

func (s *Server) prepareTransaction(in *transactWriteInput) (*transaction, error) {
	tx := &transaction{}
	payload := 0
	seen := map[itemRef]bool{}
	for i, item := range in.TransactItems {
		kind, input, err := item.operation()
		if err != nil {
			return nil, err
		}
		if kind == kindCheck && input.ConditionExpression == nil {
			return nil, missingMemberError(fmt.Sprintf("transactItems.%d.member.conditionCheck.conditionExpression",
				i+1))
		}
		if kind == kindUpdate && input.UpdateExpression == nil {
			return nil, missingMemberError(fmt.Sprintf("transactItems.%d.member.update.updateExpression", i+1))
		}
		// The limit applies to the size of the request, not of the stored items, so a transaction can delete items that
		// together exceed it.
		payload += input.size()
		if payload > maxTransactBytes {
			return nil, validationError("Transaction payload size cannot exceed %d bytes", maxTransactBytes)
		}
		w, err := s.parseAndValidateItemWrite(kind, input)
		if err != nil {
			return nil, err
		}
		if err := w.checkRequest(); err != nil {
			return nil, err
		}
		op := &transactOp{validatedItemWrite: w, keyErr: w.resolveKey()}
		tx.ops = append(tx.ops, op)
		if op.keyErr != nil {
			continue
		}
		ref := itemRef{w.table, w.key}
		if seen[ref] {
			return nil, validationError("Transaction request cannot include multiple operations on one item")
		}
		seen[ref] = true
	}
	return tx, nil
}

// evaluate checks every operation against the state before the transaction and returns a cancellation reason for each.
// The operations target different items, so they cannot affect one another. A key or item that is invalid for its table
// cancels the transaction before any condition is checked, and only the first such error is reported.
func (tx *transaction) evaluate() []cancellationReason {
	reasons := make([]cancellationReason, len(tx.ops))
	for i := range reasons {
		reasons[i].Code = "None"
	}
	for i, op := range tx.ops {
		if op.keyErr != nil {
			reasons[i] = cancellationReason{Code: "ValidationError", Message: wireError(op.keyErr).Message}
			return reasons
		}
	}
	for i, op := range tx.ops {
		reasons[i] = op.evaluate()
	}
	return reasons
}

func (op *transactOp) evaluate() cancellationReason {
	op.old = op.table.rows.get(op.key)
	if !op.conditionHolds(op.old) {
		op.conditionFailed = true
		c := cancellationReason{Code: "ConditionalCheckFailed", Message: conditionMessage}
		if op.returnOld {
			c.Item = op.old
		}
		return c
	}
	item, err := op.itemAfterWrite(op.old)
	if err != nil {
		op.conditionFailed = true
		return cancellationReason{Code: "ValidationError", Message: wireError(err).Message}
	}
	op.item = item
	return cancellationReason{Code: "None"}
}

// transactionCanceledError returns a TransactionCanceledException, or nil if every reason is "None".
func transactionCanceledError(reasons []cancellationReason) error {
	codes := make([]string, len(reasons))
	failed := false
	for i, r := range reasons {
		codes[i] = r.Code
		failed = failed || r.Code != "None"
	}
	if !failed {
		return nil
	}
	e := apiError(codeCanceled, "Transaction cancelled, please refer cancellation reasons for specific reasons [%s]",
		strings.Join(codes, ", "))
	e.Fields = map[string]any{"CancellationReasons": reasons}
	return e
}

// meterCapacity returns the capacity that the transaction consumes. A canceled transaction is billed like a committed
// one because both go through the prepare phase. A transaction that is canceled before evaluation because of an invalid
// key or item is free.
func (tx *transaction) meterCapacity() capacityMeters {
	var meters capacityMeters
	for _, op := range tx.ops {
		if op.keyErr != nil {
			return nil
		}
		cm := meters.forTable(op.table)
		if op.conditionFailed {
			cm.addFailedWrite(op.validatedItemWrite, op.old)
		} else {
			cm.addWrite(op.old, op.item)
		}
	}
	meters.multiplyUnits(transactCostFactor)
	return meters
}

// size returns the number of bytes that the item, key and expression values contribute to the transaction's payload.
func (in *writeInput) size() int {
	return in.Item.BilledBytes() + in.Key.BilledBytes() + attr.Item(in.ExpressionAttributeValues).BilledBytes()
}

// tokenWindow is how long a ClientRequestToken makes a transaction idempotent.
const tokenWindow = 10 * time.Minute

const maxTokenLength = 36

type transactWriteInput struct {
	TransactItems               []transactItem
	ClientRequestToken          string
	ReturnConsumedCapacity      string
	ReturnItemCollectionMetrics string

	// digest is a hash of the request, used to detect a token that is reused with different parameters.
	digest [sha256.Size]byte
}

// UnmarshalJSON implements [json.Unmarshaler].
func (in *transactWriteInput) UnmarshalJSON(b []byte) error {
	type plain transactWriteInput
	if err := json.Unmarshal(b, (*plain)(in)); err != nil {
		return err
	}
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.UseNumber()
	var fields map[string]any
	if err := dec.Decode(&fields); err != nil {
		return err
	}
	delete(fields, "ClientRequestToken")
	canonical, err := json.Marshal(fields)
	in.digest = sha256.Sum256(canonical)
	return err
}

func (in *transactWriteInput) check() error {
	if err := checkTransactCount(len(in.TransactItems)); err != nil {
		return err
	}
	if len(in.ClientRequestToken) > maxTokenLength {
		return invalidValueError("'"+in.ClientRequestToken+"'", "clientRequestToken",
			"Member must have length less than or equal to 36")
	}
	if err := checkEnum(in.ReturnItemCollectionMetrics, "returnItemCollectionMetrics", "SIZE", "NONE"); err != nil {
		return err
	}
	return checkReturnConsumedCapacity(in.ReturnConsumedCapacity)
}

// transactionTokenCache holds the transactions committed within the last tokenWindow. SDKs send a token with every
// transaction, so the cache can grow large and eviction must not scan all of it.
type transactionTokenCache struct {
	byToken map[string]transactionTokenEntry
	order   []string // oldest first, which is also the order of expiry
}

func (c *transactionTokenCache) evictExpired(now time.Time) {
	for len(c.order) > 0 && !now.Before(c.byToken[c.order[0]].expires) {
		delete(c.byToken, c.order[0])
		c.order = c.order[1:]
	}
}

// transactionTokenEntry describes a committed transaction.
type transactionTokenEntry struct {
	digest  [sha256.Size]byte
	expires time.Time
	items   []itemRef
}

// itemRef identifies an item that a transaction operates on.
type itemRef struct {
	table *table
	key   rowKey
}

// replayTransaction returns the response to a retry of a transaction that was already committed with the same token. It
// returns nil, nil if the transaction still has to run. Canceled transactions are not cached, so their tokens can be
// reused.
func (s *Server) replayTransaction(in *transactWriteInput) (any, error) {
	s.tokens.evictExpired(time.Now())
	entry, ok := s.tokens.byToken[in.ClientRequestToken]
	if !ok || in.ClientRequestToken == "" {
		return nil, nil
	}
	if entry.digest != in.digest {
		return nil, apiError(codeTokenMismatch, "The provided request parameters do not match the parameters of the "+
			"previous request with the same client token")
	}
	// DynamoDB handles a repeated request by reading the items, so it bills read capacity.
	var meters capacityMeters
	for _, ref := range entry.items {
		meters.forTable(ref.table).addRead(ref.table.rows.get(ref.key).BilledBytes(), true, nil)
	}
	meters.multiplyUnits(transactCostFactor)
	meters.addToUsage()
	return &transactOutput{ConsumedCapacity: meters.consumedCapacity(in.ReturnConsumedCapacity, true)}, nil
}

func (s *Server) rememberTransactionToken(in *transactWriteInput, tx *transaction) {
	if in.ClientRequestToken == "" {
		return
	}
	entry := transactionTokenEntry{digest: in.digest, expires: time.Now().Add(tokenWindow)}
	for _, op := range tx.ops {
		entry.items = append(entry.items, itemRef{op.table, op.key})
	}
	s.tokens.byToken[in.ClientRequestToken] = entry
	s.tokens.order = append(s.tokens.order, in.ClientRequestToken)
}
