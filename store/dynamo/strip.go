package dynamo

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// OmittedArchived is the [dedupe.Result].Omitted of a body that [Store.Strip] has removed.
const OmittedArchived = "archived"

// Strip removes the result from a completed record that never expires because a reconciler voided some of its keys.
// Call it after archiving the record. Duplicates then get [OmittedArchived]. The record keeps its generation, because a
// new record would start with the voided keys. done is false if there is no result to remove, the result may still be
// needed, or the record has changed.
func (s *Store) Strip(ctx context.Context, rec dedupe.Record) (done bool, err error) {
	if rec.State != dedupe.StateCompleted || !rec.ExpiresAt.IsZero() || rec.Result == nil ||
		rec.Result.Omitted == OmittedArchived || rec.Undispatched() {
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
	next := rec.Clone()
	next.Revision, next.Outgoing = rand.Text(), 0
	next.Result = &dedupe.Result{Status: rec.Result.Status, Omitted: OmittedArchived}
	_, err = s.Swap(ctx, rec.Key, dedupe.AtRevision(rec.Revision), next)
	if errors.Is(err, dedupe.ErrConflict) {
		return false, nil
	}
	return err == nil, err
}
