package ddbd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// Limits of a BatchWriteItem, from
// https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/API_BatchWriteItem.html
const (
	maxBatchWrite      = 25
	maxBatchWriteBytes = 16 << 20
)

type writeRequest struct {
	PutRequest    *struct{ Item attr.Item }
	DeleteRequest *struct{ Key attr.Item }
}

type batchWriteInput struct {
	RequestItems                map[string][]writeRequest
	ReturnConsumedCapacity      string
	ReturnItemCollectionMetrics string
}

type batchWriteOutput struct {
	UnprocessedItems map[string][]writeRequest
	ConsumedCapacity []*consumedCapacity `json:",omitempty"`
}

func (s *Server) batchWriteItem(in *batchWriteInput) (any, error) {
	if err := in.check(); err != nil {
		return nil, err
	}
	var writes []*validatedItemWrite
	seen := map[itemRef]bool{}
	for _, name := range slices.Sorted(maps.Keys(in.RequestItems)) {
		for _, r := range in.RequestItems[name] {
			w, err := s.prepareBatchWrite(name, r)
			if err != nil {
				return nil, err
			}
			ref := itemRef{w.table, w.key}
			if seen[ref] {
				return nil, validationError("Provided list of item keys contains duplicates")
			}
			seen[ref] = true
			writes = append(writes, w)
		}
	}
	var meters capacityMeters
	for _, w := range writes {
		old := w.table.rows.get(w.key)
		item, err := w.itemAfterWrite(old)
		if err != nil {
			return nil, err
		}
		meters.forTable(w.table).addWrite(old, item)
		s.commitItemWrite(w, old, item)
	}
	meters.addToUsage()
	return &batchWriteOutput{
		UnprocessedItems: map[string][]writeRequest{},
		ConsumedCapacity: meters.consumedCapacity(in.ReturnConsumedCapacity, false),
	}, nil
}

func (in *batchWriteInput) check() error {
	if err := checkReturnConsumedCapacity(in.ReturnConsumedCapacity); err != nil {
		return err
	}
	if len(in.RequestItems) == 0 {
		return invalidValueError("'{}'", "requestItems", "Member must have length greater than or equal to 1")
	}
	n, size := 0, 0
	for _, requests := range in.RequestItems {
		if len(requests) == 0 || len(requests) > maxBatchWrite {
			return invalidValueError(fmt.Sprintf("'{%d requests}'", len(requests)), "requestItems",
				"Map value must satisfy constraint: [Member must have length less than or equal to 25, "+
					"Member must have length greater than or equal to 1]")
		}
		n += len(requests)
		for _, r := range requests {
			if r.PutRequest != nil {
				size += r.PutRequest.Item.BilledBytes()
			}
		}
	}
	switch {
	case n > maxBatchWrite:
		return validationError("Too many items requested for the BatchWriteItem call")
	case size > maxBatchWriteBytes:
		return validationError("The total size of the items in the BatchWriteItem call exceeds %d bytes",
			maxBatchWriteBytes)
	}
	return nil
}

func (s *Server) prepareBatchWrite(table string, r writeRequest) (*validatedItemWrite, error) {
	kind, in := kindPut, &writeInput{TableName: table}
	switch {
	case (r.PutRequest == nil) == (r.DeleteRequest == nil):
		return nil, validationError("Supplied AttributeValue has more than one datatypes set, " +
			"must contain exactly one of the supported datatypes")
	case r.PutRequest != nil:
		in.Item = r.PutRequest.Item
	default:
		kind = kindDelete
		in.Key = r.DeleteRequest.Key
	}
	w, err := s.parseAndValidateItemWrite(kind, in)
	if err != nil {
		return nil, err
	}
	return w, w.resolveKey()
}
