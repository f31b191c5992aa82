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
	bills := tx.meterCapacity()
	bills.addToUsage()
	if err := transactionCanceledError(reasons); err != nil {
		return nil, err
	}
	for _, step := range tx.ops {
		if step.kind != kindCheck {
			s.commitItemWrite(step.validatedItemWrite, step.old, step.item)
		}
	}
	s.rememberTransactionToken(in, tx)
	return &transactOutput{ConsumedCapacity: bills.consumedCapacity(in.ReturnConsumedCapacity, true)}, nil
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
	taken := map[itemRef]bool{}
	for i, item := range in.TransactItems {
		kind, w, err := item.operation()
		if err != nil {
			return nil, err
		}
		if kind == kindCheck && w.ConditionExpression == nil {
			return nil, missingMemberError(fmt.Sprintf("transactItems.%d.member.conditionCheck.conditionExpression",
				i+1))
		}
		if kind == kindUpdate && w.UpdateExpression == nil {
			return nil, missingMemberError(fmt.Sprintf("transactItems.%d.member.update.updateExpression", i+1))
		}
		// The limit applies to the size of the request, not of the stored items, so a transaction can delete items that
		// together exceed it.
		payload += w.size()
		if payload > maxTransactBytes {
			return nil, validationError("Transaction payload size cannot exceed %d bytes", maxTransactBytes)
		}
		m, err := s.parseAndValidateItemWrite(kind, w)
		if err != nil {
			return nil, err
		}
		if err := m.checkRequest(); err != nil {
			return nil, err
		}
		st := &transactOp{validatedItemWrite: m, keyErr: m.resolveKey()}
		tx.ops = append(tx.ops, st)
		if st.keyErr != nil {
			continue
		}
		at := itemRef{m.table, m.key}
		if taken[at] {
			return nil, validationError("Transaction request cannot include multiple operations on one item")
		}
		taken[at] = true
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
	for i, st := range tx.ops {
		if st.keyErr != nil {
			reasons[i] = cancellationReason{Code: "ValidationError", Message: wireError(st.keyErr).Message}
			return reasons
		}
	}
	for i, st := range tx.ops {
		reasons[i] = st.evaluate()
	}
	return reasons
}

func (st *transactOp) evaluate() cancellationReason {
	st.old = st.table.rows.get(st.key)
	if !st.conditionHolds(st.old) {
		st.conditionFailed = true
		c := cancellationReason{Code: "ConditionalCheckFailed", Message: conditionMessage}
		if st.returnOld {
			c.Item = st.old
		}
		return c
	}
	item, err := st.itemAfterWrite(st.old)
	if err != nil {
		st.conditionFailed = true
		return cancellationReason{Code: "ValidationError", Message: wireError(err).Message}
	}
	st.item = item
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
	var all capacityMeters
	for _, st := range tx.ops {
		if st.keyErr != nil {
			return nil
		}
		b := all.forTable(st.table)
		if st.conditionFailed {
			b.addFailedWrite(st.validatedItemWrite, st.old)
		} else {
			b.addWrite(st.old, st.item)
		}
	}
	all.multiplyUnits(transactCostFactor)
	return all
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
	var all map[string]any
	if err := dec.Decode(&all); err != nil {
		return err
	}
	delete(all, "ClientRequestToken")
	canonical, err := json.Marshal(all)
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
	r, ok := s.tokens.byToken[in.ClientRequestToken]
	if !ok || in.ClientRequestToken == "" {
		return nil, nil
	}
	if r.digest != in.digest {
		return nil, apiError(codeTokenMismatch, "The provided request parameters do not match the parameters of the "+
			"previous request with the same client token")
	}
	// DynamoDB handles a repeated request by reading the items, so it bills read capacity.
	var all capacityMeters
	for _, p := range r.items {
		all.forTable(p.table).addRead(p.table.rows.get(p.key).BilledBytes(), true, nil)
	}
	all.multiplyUnits(transactCostFactor)
	all.addToUsage()
	return &transactOutput{ConsumedCapacity: all.consumedCapacity(in.ReturnConsumedCapacity, true)}, nil
}

func (s *Server) rememberTransactionToken(in *transactWriteInput, tx *transaction) {
	if in.ClientRequestToken == "" {
		return
	}
	r := transactionTokenEntry{digest: in.digest, expires: time.Now().Add(tokenWindow)}
	for _, st := range tx.ops {
		r.items = append(r.items, itemRef{st.table, st.key})
	}
	s.tokens.byToken[in.ClientRequestToken] = r
	s.tokens.order = append(s.tokens.order, in.ClientRequestToken)
}
