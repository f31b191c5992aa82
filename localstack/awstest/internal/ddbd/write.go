package ddbd

import (
	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/expr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

type writeOutput struct {
	Attributes       attr.Item         `json:",omitempty"`
	ConsumedCapacity *consumedCapacity `json:",omitempty"`
}

func (s *Server) putItem(in *writeInput) (any, error) {
	if err := checkReturnNoneOrAllOld(in.ReturnValues); err != nil {
		return nil, err
	}
	return s.writeSingleItem(kindPut, in)
}

func (s *Server) deleteItem(in *writeInput) (any, error) {
	if err := checkReturnNoneOrAllOld(in.ReturnValues); err != nil {
		return nil, err
	}
	return s.writeSingleItem(kindDelete, in)
}

func (s *Server) updateItem(in *writeInput) (any, error) {
	if err := checkReturnValues(in.ReturnValues); err != nil {
		return nil, err
	}
	return s.writeSingleItem(kindUpdate, in)
}

func checkReturnValues(mode string) error {
	return checkEnum(mode, "returnValues", "ALL_NEW", "UPDATED_OLD", "ALL_OLD", "NONE", "UPDATED_NEW")
}

func checkReturnNoneOrAllOld(mode string) error {
	if err := checkReturnValues(mode); err != nil {
		return err
	}
	if mode != "" && mode != "NONE" && mode != "ALL_OLD" {
		return validationError("ReturnValues can only be ALL_OLD or NONE")
	}
	return nil
}

func (s *Server) writeSingleItem(kind itemWriteKind, in *writeInput) (any, error) {
	w, err := s.parseAndValidateItemWrite(kind, in)
	if err != nil {
		return nil, err
	}
	if err := w.resolveKey(); err != nil {
		return nil, err
	}
	old := w.table.rows.get(w.key)
	cm := newCapacityMeter(w.table)
	defer cm.addToUsage()
	if !w.conditionHolds(old) {
		cm.addFailedWrite(w, old)
		return nil, conditionFailedError(w, old)
	}
	item, err := w.itemAfterWrite(old)
	if err != nil {
		return nil, err
	}
	cm.addWrite(old, item)
	s.commitItemWrite(w, old, item)
	return &writeOutput{
		Attributes:       selectReturnValues(in.ReturnValues, w.update, old, item),
		ConsumedCapacity: cm.consumedCapacity(in.ReturnConsumedCapacity, false),
	}, nil
}

func (s *Server) commitItemWrite(w *validatedItemWrite, old, item attr.Item) {
	w.table.saveOldItemForStaleReads(w.key, old, s.readLag)
	w.table.putOrDeleteItem(w.key, old, item)
}

// addFailedWrite bills a write whose condition failed. The cost is based on the stored item or the item that would have
// been written, whichever is larger. Indexes are not billed.
func (cm *capacityMeter) addFailedWrite(w *validatedItemWrite, old attr.Item) {
	wanted, err := w.itemAfterWrite(old)
	if err != nil {
		wanted = nil
	}
	cm.addTableWrite(old, wanted)
}

func conditionFailedError(w *validatedItemWrite, old attr.Item) *wire.Error {
	e := apiError(codeConditional, conditionMessage)
	if w.returnOld && old != nil {
		e.Fields = map[string]any{"Item": old}
	}
	return e
}

// selectReturnValues returns the attributes requested by the ReturnValues parameter.
func selectReturnValues(mode string, update *expr.Update, old, item attr.Item) attr.Item {
	switch mode {
	case "ALL_OLD":
		return old
	case "ALL_NEW":
		return item
	case "UPDATED_OLD":
		return updatedAttributes(update, old)
	case "UPDATED_NEW":
		return updatedAttributes(update, item)
	default:
		return nil
	}
}

func updatedAttributes(update *expr.Update, item attr.Item) attr.Item {
	if update == nil {
		return nil
	}
	return expr.NewProjection(update.Paths()).Apply(item)
}

// writeInput holds the parameters of PutItem, UpdateItem, DeleteItem, or one operation of TransactWriteItems.
type writeInput struct {
	TableName           string
	Item                attr.Item // used only by Put
	Key                 attr.Item // used by every operation except Put
	UpdateExpression    *string
	ConditionExpression *string
	expressionPlaceholders
	legacyParams

	ReturnValues                        string
	ReturnValuesOnConditionCheckFailure string
	ReturnConsumedCapacity              string
	ReturnItemCollectionMetrics         string
}

type itemWriteKind uint8

const (
	kindPut itemWriteKind = iota
	kindUpdate
	kindDelete
	kindCheck
)

// validatedItemWrite is a write that has been validated but not yet evaluated against the stored item.
type validatedItemWrite struct {
	table     *table
	kind      itemWriteKind
	key       rowKey
	item      attr.Item // the full item for a put, otherwise just the key
	update    *expr.Update
	cond      expr.Condition
	returnOld bool // whether to include the old item in the error if the condition fails
}

// parseAndValidateItemWrite validates everything that does not depend on the key or the stored item.
func (s *Server) parseAndValidateItemWrite(kind itemWriteKind, in *writeInput) (*validatedItemWrite, error) {
	if err := in.check(kind); err != nil {
		return nil, err
	}
	w := &validatedItemWrite{kind: kind, item: in.Key, returnOld: in.ReturnValuesOnConditionCheckFailure == "ALL_OLD"}
	if kind == kindPut {
		w.item = in.Item
	}
	expressions := []namedExpression{{"ConditionExpression", in.ConditionExpression}}
	if kind == kindUpdate {
		expressions = append([]namedExpression{{"UpdateExpression", in.UpdateExpression}}, expressions...)
	}
	params, err := in.validatedPlaceholders(expressions...)
	if err != nil {
		return nil, err
	}
	if in.UpdateExpression != nil && kind == kindUpdate {
		w.update, err = params.ParseUpdate(*in.UpdateExpression)
		if err != nil {
			return nil, err
		}
	}
	if in.ConditionExpression != nil {
		w.cond, err = params.ParseCondition("ConditionExpression", *in.ConditionExpression)
		if err != nil {
			return nil, err
		}
	}
	if err := params.CheckAllUsed(); err != nil {
		return nil, err
	}
	w.table, err = s.findTable(in.TableName)
	return w, err
}

func (in *writeInput) check(kind itemWriteKind) error {
	if err := in.legacyParams.check(); err != nil {
		return err
	}
	if err := checkReturnConsumedCapacity(in.ReturnConsumedCapacity); err != nil {
		return err
	}
	if err := checkEnum(in.ReturnItemCollectionMetrics, "returnItemCollectionMetrics", "SIZE", "NONE"); err != nil {
		return err
	}
	err := checkEnum(in.ReturnValuesOnConditionCheckFailure, "returnValuesOnConditionCheckFailure", "ALL_OLD", "NONE")
	if err != nil {
		return err
	}
	switch {
	case in.TableName == "":
		return missingMemberError("tableName")
	case kind == kindPut && in.Item == nil:
		return missingMemberError("item")
	case kind != kindPut && in.Key == nil:
		return missingMemberError("key")
	}
	return nil
}

// checkRequest checks for errors that are evident from the request alone. DynamoDB rejects a transaction outright for
// these errors, whereas it cancels the transaction for others. This behavior is undocumented; see the responses
// recorded in paritysuite/dynamodb-conformance on GitHub.
func (w *validatedItemWrite) checkRequest() error {
	if w.kind == kindPut && w.item.BilledBytes() > attr.MaxItemSize {
		return validationError("Item size has exceeded the maximum allowed size")
	}
	for _, a := range w.table.keys.attrs() {
		if v := w.item[a.name]; v.Kind == a.kind && isEmptyKey(v) {
			return emptyKeyError(a, v)
		}
	}
	return nil
}

// resolveKey validates the item or key against the table's schema and sets w.key.
func (w *validatedItemWrite) resolveKey() error {
	if err := w.checkRequest(); err != nil {
		return err
	}
	if err := w.checkAgainstTable(); err != nil {
		return err
	}
	w.key = w.table.keys.rowKey(w.item, "")
	return w.checkUpdatePaths()
}

func (w *validatedItemWrite) checkAgainstTable() error {
	if w.kind != kindPut {
		return w.table.checkKey(w.item)
	}
	if err := w.item.CheckDepth(); err != nil {
		return err
	}
	return w.table.checkItem(w.item)
}

func (w *validatedItemWrite) checkUpdatePaths() error {
	if w.update == nil {
		return nil
	}
	for _, path := range w.update.Paths() {
		if w.table.keys.has(path[0].Name) {
			return validationError("One or more parameter values were invalid: Cannot update attribute %s. "+
				"This attribute is part of the key", path[0].Name)
		}
	}
	return nil
}

// conditionHolds reports whether the stored item satisfies the condition. old is nil if the item does not exist.
func (w *validatedItemWrite) conditionHolds(old attr.Item) bool {
	return w.cond == nil || w.cond.Eval(old)
}

// itemAfterWrite returns the item as it would be after the write, or nil if it would not exist.
func (w *validatedItemWrite) itemAfterWrite(old attr.Item) (attr.Item, error) {
	switch w.kind {
	case kindPut:
		return w.item, nil
	case kindDelete:
		return nil, nil
	case kindCheck:
		return old, nil
	default:
		return w.applyUpdate(old)
	}
}

func (w *validatedItemWrite) applyUpdate(old attr.Item) (attr.Item, error) {
	base := old
	if base == nil {
		base = w.item
	}
	if w.update == nil {
		return base, nil
	}
	if old == nil && w.update.OnlyRemoves() {
		return nil, nil
	}
	item, err := w.update.Apply(base)
	if err != nil {
		return nil, err
	}
	if err := w.table.checkIndexKeys(base, item); err != nil {
		return nil, err
	}
	if item.BilledBytes() > attr.MaxItemSize {
		return nil, validationError("Item size to update has exceeded the maximum allowed size")
	}
	return item, item.CheckDepth()
}
