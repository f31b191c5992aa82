package dynamo

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/dedupe"
)

const (
	// mostStatements: https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/API_BatchExecuteStatement.html
	mostStatements = 25
	// mostReads: https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/API_BatchGetItem.html
	mostReads = 100
)

// swapTogether is swapAlone in one call with other callers' writes, where there are any.
func (s *Store) swapTogether(
	ctx context.Context, expect dedupe.Expect, next *dedupe.Record, record item,
) (*dedupe.Record, error) {
	current, err := s.swapGathered(ctx, expect, next, record)
	if err == nil {
		s.written.note(expect, *next, record)
	}
	return current, err
}

// swapGathered writes through a batch. Any unclear outcome falls back to the single conditional put, so only one place
// interprets refusals and errors.
func (s *Store) swapGathered(
	ctx context.Context, expect dedupe.Expect, next *dedupe.Record, record item,
) (*dedupe.Record, error) {
	id, _ := textOf(record[attrID])
	a := s.writes.do(ctx, &entry{id: id, expect: expect, record: record})
	if a.counted {
		defer s.writes.done(1)
	}
	switch {
	case a.err != nil:
		return nil, a.err
	case a.refused && refuses(a.item, expect):
		return conflictWith(next, a.item)
	case !a.refused && !a.alone:
		return nil, nil
	case a.pause && !pause(ctx, 1):
		return nil, ctx.Err()
	}
	return s.swapAlone(ctx, expect, next, record)
}

// refuses reports whether an item explains a refused statement. If not, the item has expired or has changed since.
func refuses(it item, expect dedupe.Expect) bool {
	d := &decoder{item: it}
	if revision, ok := expect.Revision(); ok {
		return d.text(attrRevision) != revision
	}
	at := d.number(attrExpiresAt)
	return len(it) > 0 && (d.err != nil || at <= 0 || at > expect.ExpiredBy())
}

// writeTogether runs on its own context. If the SDK retries after a lost response, a stored statement conflicts with
// its own revision, which the ledger recognises.
func (s *Store) writeTogether(batch []*entry) (rest func()) {
	in := &dynamodb.BatchExecuteStatementInput{Statements: make([]types.BatchStatementRequest, 0, len(batch))}
	for _, e := range batch {
		in.Statements = append(in.Statements, s.statements.of(e.expect, s.written.expected(e), e.record))
	}
	var answers []types.BatchStatementResponse
	err := s.call(context.Background(), func(ctx context.Context) error {
		out, err := s.client.BatchExecuteStatement(ctx, in)
		if err == nil {
			answers = out.Responses
		}
		return err
	})
	if err == nil && len(answers) != len(batch) {
		err = fmt.Errorf("%d answers came to %d statements", len(answers), len(batch))
	}
	if err != nil {
		coded, ok := errors.AsType[smithy.APIError](err)
		// A malformed batch wrote nothing, and one bad write must not fail the others.
		malformed := ok && coded.ErrorCode() == "ValidationException"
		for _, e := range batch {
			if malformed {
				e.end(answer{alone: true})
			} else {
				e.end(answer{err: err})
			}
		}
		return func() {}
	}
	var lost []*entry
	for i, e := range batch {
		if failed := answers[i].Error; failed == nil {
			e.end(answer{})
		} else if a, known := s.failedStatement(failed); known {
			e.end(a)
		} else {
			lost = append(lost, e)
		}
	}
	return func() { s.readAll(lost) }
}

// failedStatement interprets one statement's error. known is false if the response lacks the item that refused it.
func (s *Store) failedStatement(failed *types.BatchStatementError) (a answer, known bool) {
	switch failed.Code {
	case types.BatchStatementErrorCodeEnumConditionalCheckFailed, types.BatchStatementErrorCodeEnumDuplicateItem:
		return answer{refused: true, item: failed.Item}, len(failed.Item) > 0
	case types.BatchStatementErrorCodeEnumInternalServerError:
		if s.cfg.MaxAttempts == 1 { // it may have landed, and no repeat is wanted
			return answer{err: fmt.Errorf("a statement failed: %s", aws.ToString(failed.Message))}, true
		}
		return answer{alone: true, pause: true}, true
	case types.BatchStatementErrorCodeEnumThrottlingError,
		types.BatchStatementErrorCodeEnumProvisionedThroughputExceeded,
		types.BatchStatementErrorCodeEnumRequestLimitExceeded, types.BatchStatementErrorCodeEnumTransactionConflict:
		return answer{alone: true, pause: true}, true
	case types.BatchStatementErrorCodeEnumAccessDenied:
		// A single put might succeed, which would hide why every batch fails.
		denied := &smithy.GenericAPIError{Code: "AccessDeniedException", Message: aws.ToString(failed.Message)}
		return answer{err: s.explained(denied)}, true
	case types.BatchStatementErrorCodeEnumValidationError, types.BatchStatementErrorCodeEnumResourceNotFound,
		types.BatchStatementErrorCodeEnumItemCollectionSizeLimitExceeded:
	}
	return answer{alone: true}, true // which says what is wrong
}

// look is get, in one call with other callers' reads where there are any.
func (s *Store) look(ctx context.Context, id string) (item, error) {
	if s.reads == nil {
		return s.get(ctx, id)
	}
	a := s.reads.do(ctx, &entry{id: id})
	if a.counted {
		defer s.reads.done(1)
	}
	if a.alone {
		return s.get(ctx, id)
	}
	return a.item, a.err
}

// readTogether is the call of a gatherer of reads.
func (s *Store) readTogether(batch []*entry) (rest func()) {
	s.readAll(batch)
	return func() {}
}

// readAll answers all entries by one consistent read, but those that it could not read.
func (s *Store) readAll(entries []*entry) {
	if len(entries) == 0 {
		return
	}
	keys := make([]item, 0, len(entries))
	for _, e := range entries {
		keys = append(keys, item{attrID: textValue(e.id)})
	}
	found, missed := make(map[string]item, len(entries)), map[string]bool{}
	err := s.call(context.Background(), func(ctx context.Context) error {
		out, err := s.client.BatchGetItem(ctx, &dynamodb.BatchGetItemInput{
			RequestItems: map[string]types.KeysAndAttributes{s.table: {Keys: keys, ConsistentRead: aws.Bool(true)}},
		})
		if err != nil {
			return err
		}
		for _, items := range out.Responses {
			for _, it := range items {
				id, _ := textOf(it[attrID])
				found[id] = it
			}
		}
		for _, unread := range out.UnprocessedKeys {
			for _, key := range unread.Keys {
				id, _ := textOf(key[attrID])
				missed[id] = true
			}
		}
		return nil
	})
	for _, e := range entries {
		switch {
		case err != nil:
			e.end(answer{err: err})
		case missed[e.id]:
			e.end(answer{alone: true, pause: true})
		default:
			e.end(answer{refused: true, item: found[e.id]})
		}
	}
}
