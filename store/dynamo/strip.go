package dynamo

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/internal/strip"
)

// Strip removes the result from a record that never expires because a reconciler voided some of its keys.
// Call it after archiving the record. Duplicates then get [dedupe.OmittedArchived]. The record stays, because a
// new record would start with the voided keys. done is false if there is no result to remove, the result may still be
// needed, or the record has changed.
func (s *Store) Strip(ctx context.Context, rec dedupe.Record) (done bool, err error) {
	if !strip.Allowed(rec) {
		return false, nil
	}
	if now, err := s.Load(ctx, rec.Key); err != nil || now.Revision != rec.Revision {
		return false, err
	}
	// Delete the part first. After a crash Strip can run again, whereas an orphaned part would stay forever.
	if rec.Result.Apart != "" {
		where, err := pointerOf(rec.Result.Apart)
		if err == nil {
			_, err = s.deleteIf(ctx, textValue(where.id), condition{
				expression: "#digest = :digest", names: map[string]string{"#digest": attrDigest},
				values: item{":digest": &types.AttributeValueMemberB{Value: where.digest}},
			})
		}
		if err != nil {
			return false, s.failed("strip a record of", err)
		}
	}
	return strip.Result(ctx, s, rec)
}
