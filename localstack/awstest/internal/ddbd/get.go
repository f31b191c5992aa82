package ddbd

import (
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/expr"
)

type getItemInput struct {
	TableName              string
	Key                    attr.Item
	ConsistentRead         bool
	ProjectionExpression   *string
	ReturnConsumedCapacity string
	expressionPlaceholders
	legacyParams
}

type getItemOutput struct {
	Item             attr.Item         `json:",omitempty"`
	ConsumedCapacity *consumedCapacity `json:",omitempty"`
}

func (s *Server) getItem(in *getItemInput) (any, error) {
	t, projection, err := s.prepareGet(in)
	if err != nil {
		return nil, err
	}
	if err := t.checkKey(in.Key); err != nil {
		return nil, err
	}
	cm := newCapacityMeter(t)
	defer cm.addToUsage()
	item := t.read(t.keys.rowKey(in.Key, ""), s.readLagFor(in.ConsistentRead))
	cm.addRead(item.BilledBytes(), in.ConsistentRead, nil)
	return &getItemOutput{
		Item:             projection.Apply(item),
		ConsumedCapacity: cm.consumedCapacity(in.ReturnConsumedCapacity, false),
	}, nil
}

// prepareGet validates a GetItem request, except for the contents of its key, and returns the table and projection.
func (s *Server) prepareGet(in *getItemInput) (*table, *expr.Projection, error) {
	if err := in.check(); err != nil {
		return nil, nil, err
	}
	if err := checkReturnConsumedCapacity(in.ReturnConsumedCapacity); err != nil {
		return nil, nil, err
	}
	if in.TableName == "" {
		return nil, nil, missingMemberError("tableName")
	}
	if in.Key == nil {
		return nil, nil, missingMemberError("key")
	}
	projection, err := in.parseProjection(in.ProjectionExpression)
	if err != nil {
		return nil, nil, err
	}
	t, err := s.findTable(in.TableName)
	return t, projection, err
}

// parseProjection parses the projection of a request that has no other expressions. It returns nil if text is nil.
func (p expressionPlaceholders) parseProjection(text *string) (*expr.Projection, error) {
	params, err := p.validatedPlaceholders(namedExpression{"ProjectionExpression", text})
	if err != nil || text == nil {
		return nil, err
	}
	projection, err := params.ParseProjection(*text)
	if err != nil {
		return nil, err
	}
	return projection, params.CheckAllUsed()
}

func (s *Server) readLagFor(consistent bool) time.Duration {
	if consistent {
		return 0
	}
	return s.readLag
}

func (t *table) read(k rowKey, lag time.Duration) attr.Item {
	if lag > 0 {
		return t.staleItem(k, lag)
	}
	return t.rows.get(k)
}
