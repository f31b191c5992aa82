package ddbd

import (
	"iter"
	"math/bits"
	"slices"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/expr"
)

type queryInput struct {
	queryOrScanInput
	KeyConditionExpression *string
	ScanIndexForward       *bool
}

// maxKeySuffix is the highest byte value. It is used to build upper bounds for sort keys and index tiebreakers.
const maxKeySuffix = "\xff"

func (s *Server) query(in *queryInput) (any, error) {
	if err := in.check(); err != nil {
		return nil, err
	}
	if in.KeyConditionExpression == nil {
		return nil, validationError(
			"Either the KeyConditions or KeyConditionExpression parameter must be specified in the request.")
	}
	t, view, err := s.possiblyStaleView(&in.queryOrScanInput)
	if err != nil {
		return nil, err
	}
	parsed, err := in.parseExpressions(view, in.KeyConditionExpression)
	if err != nil {
		return nil, err
	}
	for _, name := range expr.AttributeNames(parsed.filter) {
		if view.keys.has(name) {
			return nil, validationError(
				"Filter Expression can only contain non-primary key attributes: Primary key attribute: %s", name)
		}
	}
	q := queryKeyRange{key: parsed.key, forward: in.ScanIndexForward == nil || *in.ScanIndexForward}
	if err := q.setExclusiveStartKey(view, in.ExclusiveStartKey); err != nil {
		return nil, err
	}
	p := pageRowSelector{
		tableOrIndexSnapshot: view, limit: in.limit(), filter: parsed.filter, classify: q.rowClassifier(),
	}
	return in.buildOutput(t, p, parsed.projection, q.rows(view.rows)), nil
}

// queryKeyRange is the range of keys within one partition that a query reads.
type queryKeyRange struct {
	key            expr.KeyCondition
	forward        bool
	exclusiveStart *rowKey
}

func (q *queryKeyRange) setExclusiveStartKey(view tableOrIndexSnapshot, start attr.Item) error {
	if start == nil {
		return nil
	}
	after, err := view.exclusiveStartRowKey(start)
	if err != nil {
		return err
	}
	if after.part != q.key.Hash.OrderPreservingEncoding() {
		return validationError("The provided starting key is outside query boundaries based on provided conditions")
	}
	if !q.key.Sort.Match(after.sort) {
		return validationError("The provided starting key does not match the range key predicate")
	}
	q.exclusiveStart = &after
	return nil
}

// rows yields rows in query order, starting at the position where the query begins or resumes.
func (q *queryKeyRange) rows(r *sortedRows) iter.Seq[row] {
	part := q.key.Hash.OrderPreservingEncoding()
	switch high, bounded := q.key.Sort.UpperBound(); {
	case q.forward && q.exclusiveStart != nil:
		return r.ascendFrom(*q.exclusiveStart)
	case q.forward:
		return r.ascendFrom(newRowKey(part, q.key.Sort.LowerBound(), ""))
	case q.exclusiveStart != nil:
		return r.descendFrom(*q.exclusiveStart)
	case bounded:
		return r.descendFrom(newRowKey(part, high, maxKeySuffix))
	default:
		// No sort key is longer than maxSortKeyBytes, so this key sorts after all of them.
		return r.descendFrom(newRowKey(part, string(slices.Repeat([]byte(maxKeySuffix), maxSortKeyBytes+1)),
			maxKeySuffix))
	}
}

// rowClassifier returns the row classifier for the query. Matching rows are contiguous, so the classifier stops at
// the first mismatch after a match, or at the end of the partition.
func (q *queryKeyRange) rowClassifier() func(rowKey) rowAction {
	part, started := q.key.Hash.OrderPreservingEncoding(), false
	return func(k rowKey) rowAction {
		switch {
		case k.part != part:
			return rowStop
		case q.exclusiveStart != nil && k == *q.exclusiveStart:
			return rowSkip
		case q.key.Sort.Match(k.sort):
			started = true
			return rowTake
		case started:
			return rowStop
		default:
			return rowSkip
		}
	}
}

const maxSegments = 1_000_000

type scanInput struct {
	queryOrScanInput
	Segment, TotalSegments *int
}

func (s *Server) scan(in *scanInput) (any, error) {
	if err := in.check(); err != nil {
		return nil, err
	}
	if err := in.checkSegments(); err != nil {
		return nil, err
	}
	t, view, err := s.possiblyStaleView(&in.queryOrScanInput)
	if err != nil {
		return nil, err
	}
	parsed, err := in.parseExpressions(view, nil)
	if err != nil {
		return nil, err
	}
	segment, total := 0, 1
	if in.Segment != nil {
		segment, total = *in.Segment, *in.TotalSegments
	}
	hash, _ := bits.Div64(uint64(segment), 0, uint64(total))
	start := rowKey{hash: hash}
	var after *rowKey
	if in.ExclusiveStartKey != nil {
		if start, err = view.exclusiveStartRowKey(in.ExclusiveStartKey); err != nil {
			return nil, err
		}
		if start.scanSegment(total) != segment {
			return nil, validationError("The provided starting key is invalid: Invalid ExclusiveStartKey. "+
				"Please use ExclusiveStartKey with correct Segment. TotalSegments: %d Segment: %d", total, segment)
		}
		after = &start
	}
	classify := func(k rowKey) rowAction {
		switch rowSegment := k.scanSegment(total); {
		case rowSegment > segment:
			return rowStop
		case rowSegment < segment || after != nil && k == *after:
			return rowSkip
		default:
			return rowTake
		}
	}
	p := pageRowSelector{tableOrIndexSnapshot: view, limit: in.limit(), filter: parsed.filter, classify: classify}
	return in.buildOutput(t, p, parsed.projection, view.rows.ascendFrom(start)), nil
}

func (in *scanInput) checkSegments() error {
	switch {
	case in.Segment == nil && in.TotalSegments == nil:
		return nil
	case in.TotalSegments == nil:
		return validationError("The TotalSegments parameter is required but was not present in the " +
			"request when Segment " +
			"parameter is present")
	case in.Segment == nil:
		return validationError("The Segment parameter is required but was not present in the request when parameter " +
			"TotalSegments is present")
	}
	if err := checkRange(*in.TotalSegments, "totalSegments", 1, maxSegments); err != nil {
		return err
	}
	if err := checkRange(*in.Segment, "segment", 0, -1); err != nil {
		return err
	}
	if *in.Segment >= *in.TotalSegments {
		return validationError("The Segment parameter is zero-based and must be less than parameter TotalSegments: "+
			"Segment: %d is not less than TotalSegments: %d", *in.Segment, *in.TotalSegments)
	}
	return nil
}
