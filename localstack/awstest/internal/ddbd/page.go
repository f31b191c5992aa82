package ddbd

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/expr"
)

// maxPageBytes is the maximum total size of the items that one Query or Scan reads, before filtering.
const maxPageBytes = 1 << 20

// queryOrScanInput holds the parameters that Query and Scan have in common.
type queryOrScanInput struct {
	TableName              string
	IndexName              string
	ConsistentRead         bool
	Select                 string
	Limit                  *int
	FilterExpression       *string
	ProjectionExpression   *string
	ExclusiveStartKey      attr.Item
	ReturnConsumedCapacity string
	expressionPlaceholders
	legacyParams
}

type queryOrScanOutput struct {
	Items            *[]attr.Item `json:",omitempty"` // omitted if Select is COUNT; otherwise present even if empty
	Count            int
	ScannedCount     int
	LastEvaluatedKey attr.Item         `json:",omitempty"`
	ConsumedCapacity *consumedCapacity `json:",omitempty"`
}

func (in *queryOrScanInput) check() error {
	if err := in.legacyParams.check(); err != nil {
		return err
	}
	if err := checkReturnConsumedCapacity(in.ReturnConsumedCapacity); err != nil {
		return err
	}
	err := checkEnum(in.Select, "select", "SPECIFIC_ATTRIBUTES", "COUNT", "ALL_ATTRIBUTES", "ALL_PROJECTED_ATTRIBUTES")
	if err != nil {
		return err
	}
	if in.Limit != nil {
		if err := checkRange(*in.Limit, "limit", 1, -1); err != nil {
			return err
		}
	}
	switch {
	case in.TableName == "":
		return missingMemberError("tableName")
	case in.Select == "SPECIFIC_ATTRIBUTES" && in.ProjectionExpression == nil:
		return validationError(
			"Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES")
	case in.Select == "COUNT" && in.ProjectionExpression != nil:
		return validationError("Cannot specify the ProjectionExpression when choosing to get only the Count")
	case strings.HasPrefix(in.Select, "ALL_") && in.ProjectionExpression != nil:
		return validationError("Cannot specify the ProjectionExpression when choosing to get %s", in.Select)
	case in.Select == "ALL_PROJECTED_ATTRIBUTES" && in.IndexName == "":
		return validationError("ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName")
	}
	return nil
}

// rowAction tells a pager to take a row, skip it or stop.
type rowAction uint8

const (
	rowTake rowAction = iota
	rowSkip
	rowStop
)

// pageRowSelector selects the rows to include in a page.
type pageRowSelector struct {
	tableOrIndexSnapshot
	limit    int // 0 means no limit
	filter   expr.Condition
	classify func(rowKey) rowAction
}

// readPage reads rows until it reaches the limit or maxPageBytes. Like DynamoDB, it returns a LastEvaluatedKey even if
// the limit is reached on the very last row.
func (p pageRowSelector) readPage(seq iter.Seq[row]) (out queryOrScanOutput, items []attr.Item, size int) {
	var last attr.Item
	for r := range seq {
		action := p.classify(r.key)
		if action == rowStop {
			break
		}
		if action == rowSkip {
			continue
		}
		full := out.ScannedCount > 0 && size+r.item.BilledBytes() > maxPageBytes
		if !full {
			out.ScannedCount++
			size += r.item.BilledBytes()
			last = r.item
			if p.filter == nil || p.filter.Eval(r.item) {
				items = append(items, r.item)
			}
		}
		if full || out.ScannedCount == p.limit {
			out.LastEvaluatedKey = p.lastEvaluatedKey(last)
			break
		}
	}
	out.Count = len(items)
	return out, items, size
}

// buildOutput reads one page, bills it, and builds the response with the requested attributes.
func (in *queryOrScanInput) buildOutput(
	t *table, p pageRowSelector, projection *expr.Projection, seq iter.Seq[row],
) *queryOrScanOutput {
	out, items, size := p.readPage(seq)
	cm := newCapacityMeter(t)
	cm.addRead(size, in.ConsistentRead, p.index)
	cm.addToUsage()
	out.ConsumedCapacity = cm.consumedCapacity(in.ReturnConsumedCapacity, false)
	if in.Select == "COUNT" {
		return &out
	}
	list := make([]attr.Item, len(items))
	for i, item := range items {
		list[i] = projection.Apply(item)
	}
	out.Items = &list
	return &out
}

// parseExpressions parses the key condition, filter and projection. keyCondition is nil for a Scan.
func (in *queryOrScanInput) parseExpressions(
	view tableOrIndexSnapshot, keyCondition *string,
) (p pageExpressions, err error) {
	expressions := []namedExpression{
		{"ProjectionExpression", in.ProjectionExpression},
		{"FilterExpression", in.FilterExpression},
	}
	if keyCondition != nil {
		expressions = append(expressions, namedExpression{"KeyConditionExpression", keyCondition})
	}
	params, err := in.validatedPlaceholders(expressions...)
	if err != nil {
		return p, err
	}
	if keyCondition != nil {
		sort := expr.KeyAttr{Name: view.keys.sort.name, Kind: view.keys.sort.kind}
		hash := expr.KeyAttr{Name: view.keys.hash.name, Kind: view.keys.hash.kind}
		p.key, err = params.ParseKeyCondition(*keyCondition, hash, sort)
		if err != nil {
			return p, err
		}
	}
	if in.FilterExpression != nil {
		p.filter, err = params.ParseCondition("FilterExpression", *in.FilterExpression)
		if err != nil {
			return p, err
		}
	}
	if in.ProjectionExpression != nil {
		p.projection, err = params.ParseProjection(*in.ProjectionExpression)
		if err != nil {
			return p, err
		}
	}
	if err := params.CheckAllUsed(); err != nil {
		return p, err
	}
	return p, view.checkProjection(p.projection)
}

type pageExpressions struct {
	key        expr.KeyCondition
	filter     expr.Condition
	projection *expr.Projection
}

func (in *queryOrScanInput) limit() int {
	if in.Limit == nil {
		return 0
	}
	return *in.Limit
}

// tableOrIndexSnapshot is the possibly stale view of a table or index from which a page is read.
type tableOrIndexSnapshot struct {
	table *table
	index *globalSecondaryIndex // nil for the table itself
	keys  keySchema
	rows  *sortedRows
}

// possiblyStaleView returns the live table and a view of the table or index to read. The view reflects the configured
// read lag unless the request asks for a consistent read.
func (s *Server) possiblyStaleView(in *queryOrScanInput) (*table, tableOrIndexSnapshot, error) {
	t, err := s.findTable(in.TableName)
	if err != nil {
		return nil, tableOrIndexSnapshot{}, err
	}
	past := t.staleCopy(s.readLagFor(in.ConsistentRead))
	if in.IndexName == "" {
		return t, tableOrIndexSnapshot{past, nil, t.keys, &past.rows}, nil
	}
	g := past.index(in.IndexName)
	switch {
	case g == nil:
		return nil, tableOrIndexSnapshot{},
			validationError("The table does not have the specified index: %s", in.IndexName)
	case in.ConsistentRead:
		return nil, tableOrIndexSnapshot{},
			validationError("Consistent reads are not supported on global secondary indexes")
	case in.Select == "ALL_ATTRIBUTES" && g.projection.ProjectionType != projectAll:
		return nil, tableOrIndexSnapshot{}, validationError("One or more parameter values were invalid: "+
			"Select type ALL_ATTRIBUTES is not "+
			"supported for global secondary index %s because its projection type is not ALL", g.name)
	}
	return t, tableOrIndexSnapshot{past, g, g.keys, &g.rows}, nil
}

// checkProjection rejects attributes that are not projected into the index, because a global secondary index cannot
// fetch them from the table.
func (s tableOrIndexSnapshot) checkProjection(p *expr.Projection) error {
	if p == nil || s.index == nil || s.index.projection.ProjectionType == projectAll {
		return nil
	}
	var absent []string
	for _, name := range p.Names() {
		ok := s.table.keys.has(name) || s.keys.has(name) || slices.Contains(s.index.projection.NonKeyAttributes, name)
		if !ok {
			absent = append(absent, name)
		}
	}
	if absent != nil {
		return validationError("One or more parameter values were invalid: "+
			"Global secondary index %s does not project [%s]",
			s.index.name, strings.Join(absent, ", "))
	}
	return nil
}

// exclusiveStartRowKey converts an ExclusiveStartKey to a row key. The row does not have to exist.
func (s tableOrIndexSnapshot) exclusiveStartRowKey(key attr.Item) (rowKey, error) {
	keyAttrs := s.table.keys.attrs()
	if s.index != nil {
		for _, a := range s.keys.attrs() {
			if !s.table.keys.has(a.name) {
				keyAttrs = append(keyAttrs, a)
			}
		}
	}
	if len(key) != len(keyAttrs) {
		return rowKey{}, invalidStartKeyError()
	}
	for _, a := range keyAttrs {
		if key[a.name].Kind != a.kind {
			return rowKey{}, invalidStartKeyError()
		}
	}
	if s.index == nil {
		return s.keys.rowKey(key, ""), nil
	}
	return s.keys.rowKey(key, encodePrimaryKey(s.table.keys.rowKey(key, ""))), nil
}

func invalidStartKeyError() error {
	return validationError("The provided starting key is invalid: The provided key element does not match the schema")
}

func (s tableOrIndexSnapshot) lastEvaluatedKey(item attr.Item) attr.Item {
	key := s.table.keys.extractKey(item)
	maps.Copy(key, s.keys.extractKey(item))
	return key
}
