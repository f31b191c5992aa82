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
	if err := checkReturnOld(in.ReturnValues); err != nil {
		return nil, err
	}
	return s.write(kindPut, in)
}

func (s *Server) deleteItem(in *writeInput) (any, error) {
	if err := checkReturnOld(in.ReturnValues); err != nil {
		return nil, err
	}
	return s.write(kindDelete, in)
}

func (s *Server) updateItem(in *writeInput) (any, error) {
	if err := checkReturnValues(in.ReturnValues); err != nil {
		return nil, err
	}
	return s.write(kindUpdate, in)
}

func checkReturnValues(mode string) error {
	return oneOf(mode, "returnValues", "ALL_NEW", "UPDATED_OLD", "ALL_OLD", "NONE", "UPDATED_NEW")
}

func checkReturnOld(mode string) error {
	if err := checkReturnValues(mode); err != nil {
		return err
	}
	if mode != "" && mode != "NONE" && mode != "ALL_OLD" {
		return invalid("ReturnValues can only be ALL_OLD or NONE")
	}
	return nil
}

func (s *Server) write(kind mutationKind, in *writeInput) (any, error) {
	m, err := s.prepare(kind, in)
	if err != nil {
		return nil, err
	}
	if err := m.locate(); err != nil {
		return nil, err
	}
	old := m.table.rows.get(m.key)
	b := newBill(m.table)
	defer b.charge()
	if !m.met(old) {
		b.addRefused(m, old)
		return nil, conditionFailed(m, old)
	}
	item, err := m.result(old)
	if err != nil {
		return nil, err
	}
	b.addWrite(old, item)
	s.commit(m, old, item)
	return &writeOutput{
		Attributes:       returned(in.ReturnValues, m.update, old, item),
		ConsumedCapacity: b.report(in.ReturnConsumedCapacity, false),
	}, nil
}

func (s *Server) commit(m *mutation, old, item attr.Item) {
	m.table.record(m.key, old, s.lag)
	m.table.store(m.key, old, item)
}

// addRefused bills a write whose condition failed: the larger of the stored and the
// wanted item, nothing for the indexes.
func (b *bill) addRefused(m *mutation, old attr.Item) {
	wanted, err := m.result(old)
	if err != nil {
		wanted = nil
	}
	b.addTableWrite(old, wanted)
}

func conditionFailed(m *mutation, old attr.Item) *wire.Error {
	e := refuse(codeConditional, conditionMessage)
	if m.returnOld && old != nil {
		e.Fields = map[string]any{"Item": old}
	}
	return e
}

// returned picks what ReturnValues asks for.
func returned(mode string, update *expr.Update, old, item attr.Item) attr.Item {
	switch mode {
	case "ALL_OLD":
		return old
	case "ALL_NEW":
		return item
	case "UPDATED_OLD":
		return updatedPart(update, old)
	case "UPDATED_NEW":
		return updatedPart(update, item)
	default:
		return nil
	}
}

func updatedPart(update *expr.Update, item attr.Item) attr.Item {
	if update == nil {
		return nil
	}
	return expr.Project(update.Paths()).Apply(item)
}

// writeInput is what PutItem, UpdateItem, DeleteItem and the parts of TransactWriteItems
// have in common.
type writeInput struct {
	TableName           string
	Item                attr.Item // Put
	Key                 attr.Item // all others
	UpdateExpression    *string
	ConditionExpression *string
	placeholders
	legacy

	ReturnValues                        string
	ReturnValuesOnConditionCheckFailure string
	ReturnConsumedCapacity              string
	ReturnItemCollectionMetrics         string
}

type mutationKind uint8

const (
	kindPut mutationKind = iota
	kindUpdate
	kindDelete
	kindCheck
)

// mutation is a validated write that has not looked at the stored item yet.
type mutation struct {
	table     *table
	kind      mutationKind
	key       rowKey
	item      attr.Item // the item to put; else the key
	update    *expr.Update
	cond      expr.Condition
	returnOld bool // in a failed condition's error
}

// prepare validates everything that does not depend on the key or the stored item.
func (s *Server) prepare(kind mutationKind, in *writeInput) (*mutation, error) {
	if err := in.check(kind); err != nil {
		return nil, err
	}
	m := &mutation{kind: kind, item: in.Key, returnOld: in.ReturnValuesOnConditionCheckFailure == "ALL_OLD"}
	if kind == kindPut {
		m.item = in.Item
	}
	expressions := []expression{{"ConditionExpression", in.ConditionExpression}}
	if kind == kindUpdate {
		expressions = append([]expression{{"UpdateExpression", in.UpdateExpression}}, expressions...)
	}
	params, err := in.params(expressions...)
	if err != nil {
		return nil, err
	}
	if in.UpdateExpression != nil && kind == kindUpdate {
		m.update, err = params.Update(*in.UpdateExpression)
		if err != nil {
			return nil, err
		}
	}
	if in.ConditionExpression != nil {
		m.cond, err = params.Condition("ConditionExpression", *in.ConditionExpression)
		if err != nil {
			return nil, err
		}
	}
	if err := params.Unused(); err != nil {
		return nil, err
	}
	m.table, err = s.table(in.TableName)
	return m, err
}

func (in *writeInput) check(kind mutationKind) error {
	if err := in.legacy.check(); err != nil {
		return err
	}
	if err := checkCapacityMode(in.ReturnConsumedCapacity); err != nil {
		return err
	}
	if err := oneOf(in.ReturnItemCollectionMetrics, "returnItemCollectionMetrics", "SIZE", "NONE"); err != nil {
		return err
	}
	err := oneOf(in.ReturnValuesOnConditionCheckFailure, "returnValuesOnConditionCheckFailure", "ALL_OLD", "NONE")
	if err != nil {
		return err
	}
	switch {
	case in.TableName == "":
		return missingMember("tableName")
	case kind == kindPut && in.Item == nil:
		return missingMember("item")
	case kind != kindPut && in.Key == nil:
		return missingMember("key")
	}
	return nil
}

// checkRequest finds errors that show in the request alone. They make DynamoDB refuse a whole transaction, while other
// errors cancel it. This is undocumented; see the recorded responses of paritysuite/dynamodb-conformance on GitHub.
func (m *mutation) checkRequest() error {
	if m.kind == kindPut && m.item.Size() > attr.MaxItemSize {
		return invalid("Item size has exceeded the maximum allowed size")
	}
	for _, a := range m.table.keys.attrs() {
		if v := m.item[a.name]; v.Kind == a.kind && emptyKey(v) {
			return emptyKeyError(a, v)
		}
	}
	return nil
}

// locate validates the item or key against the table and finds where it belongs.
func (m *mutation) locate() error {
	if err := m.checkRequest(); err != nil {
		return err
	}
	if err := m.checkAgainstTable(); err != nil {
		return err
	}
	m.key = m.table.keys.rowKey(m.item, "")
	return m.checkUpdatePaths()
}

func (m *mutation) checkAgainstTable() error {
	if m.kind != kindPut {
		return m.table.checkKey(m.item)
	}
	if err := m.item.CheckDepth(); err != nil {
		return err
	}
	return m.table.checkItem(m.item)
}

func (m *mutation) checkUpdatePaths() error {
	if m.update == nil {
		return nil
	}
	for _, path := range m.update.Paths() {
		if m.table.keys.has(path[0].Name) {
			return invalid("One or more parameter values were invalid: Cannot update attribute %s. "+
				"This attribute is part of the key", path[0].Name)
		}
	}
	return nil
}

// met evaluates the condition on the stored item, nil for none.
func (m *mutation) met(old attr.Item) bool { return m.cond == nil || m.cond.Eval(old) }

// result is the item after the write, nil if there is none then.
func (m *mutation) result(old attr.Item) (attr.Item, error) {
	switch m.kind {
	case kindPut:
		return m.item, nil
	case kindDelete:
		return nil, nil
	case kindCheck:
		return old, nil
	default:
		return m.updated(old)
	}
}

func (m *mutation) updated(old attr.Item) (attr.Item, error) {
	base := old
	if base == nil {
		base = m.item
	}
	if m.update == nil {
		return base, nil
	}
	if old == nil && m.update.OnlyTakes() {
		return nil, nil
	}
	item, err := m.update.Apply(base)
	if err != nil {
		return nil, err
	}
	if err := m.table.checkIndexKeys(base, item); err != nil {
		return nil, err
	}
	if item.Size() > attr.MaxItemSize {
		return nil, invalid("Item size to update has exceeded the maximum allowed size")
	}
	return item, item.CheckDepth()
}
