package dynamo

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// A Purge deletes what has expired, where no TTL does.
type Purge struct {
	Page  string // "" for the first one, then Purged.Next
	Limit int    // how many items are looked at, at most; 0: as many as fit into a megabyte
	// ExpiredBy is the time by which it has expired: that of [dedupe.Rules.AbsenceTime], or earlier. Required.
	ExpiredBy time.Time
	// Look deletes nothing: Deleted is how many would be.
	Look bool
	// Wait, if not nil, is called before each delete, to spread them; an error ends the purge.
	Wait func(context.Context) error
}

// Purged is what became of a page.
type Purged struct {
	Next          string // the page after it, "" if this was the last
	Read, Deleted int
}

// purgers is how many deletes are under way at a time.
const purgers = 8

// Purge deletes the expired records and separate results of one page. Each delete is conditional on expiry, so a key
// that was claimed again keeps its new record. Purge needs dynamodb:Scan and dynamodb:DeleteItem.
//
// It may be ended and begun again anywhere.
func (s *Store) Purge(ctx context.Context, p Purge) (Purged, error) {
	done, err := s.purge(ctx, p)
	if err != nil {
		return done, s.failed("purge", err)
	}
	return done, nil
}

func (s *Store) purge(ctx context.Context, p Purge) (Purged, error) {
	if p.ExpiredBy.IsZero() {
		return Purged{}, errors.New("ExpiredBy is not set; take Rules.AbsenceTime of now")
	}
	c := condition{
		expression: attrExpiresAt + " <= :by AND #schema <= :schema", // one of a newer schema is left alone
		names:      map[string]string{"#schema": attrSchema},
		values:     item{":by": numberValue(p.ExpiredBy.Unix()), ":schema": numberValue(dedupe.SchemaVersion)},
	}
	out, next, err := s.page(ctx, p.Page, p.Limit, c)
	if err != nil {
		return Purged{Next: p.Page}, err
	}
	if p.Look {
		return Purged{Next: next, Read: int(out.ScannedCount), Deleted: len(out.Items)}, nil
	}
	done := Purged{Next: p.Page, Read: int(out.ScannedCount)} // until all of it is done
	var mu sync.Mutex
	var failed error
	var all sync.WaitGroup
	fail := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		failed = errors.Join(failed, err)
	}
	free := make(chan struct{}, purgers)
	for _, it := range out.Items {
		if p.Wait != nil {
			if err := p.Wait(ctx); err != nil {
				fail(err)
				break
			}
		}
		free <- struct{}{}
		all.Go(func() {
			defer func() { <-free }()
			deleted, err := s.deleteIf(ctx, it[attrID], c)
			fail(err)
			if deleted {
				mu.Lock()
				defer mu.Unlock()
				done.Deleted++
			}
		})
	}
	all.Wait()
	if failed == nil {
		done.Next = next
	}
	return done, failed
}

// Remove deletes a record that has expired by the given time, along with any separate result. Call it after archiving
// the record. done is false if the record has not expired, has changed, or is already gone.
func (s *Store) Remove(ctx context.Context, rec dedupe.Record, expiredBy time.Time) (done bool, err error) {
	c := condition{
		expression: attrExpiresAt + " <= :by AND " + attrRevision + " = :revision",
		values:     item{":by": numberValue(expiredBy.Unix()), ":revision": textValue(rec.Revision)},
	}
	done, err = s.deleteIf(ctx, textValue(rec.Key.StoreID()), c)
	if err == nil && done && rec.Result != nil && rec.Result.Apart != "" {
		var where pointer
		if where, err = pointerOf(rec.Result.Apart); err == nil {
			_, err = s.deleteIf(ctx, textValue(where.id), condition{
				expression: attrExpiresAt + " <= :by", values: item{":by": numberValue(expiredBy.Unix())},
			})
		}
	}
	if err != nil {
		return done, s.failed("delete a record of", err)
	}
	return done, nil
}

// deleteIf deletes an item if the condition still holds.
func (s *Store) deleteIf(ctx context.Context, id types.AttributeValue, c condition) (deleted bool, err error) {
	err = s.call(ctx, func(ctx context.Context) error {
		_, err := s.client.DeleteItem(ctx, &dynamodb.DeleteItemInput{
			TableName: &s.table, Key: item{attrID: id},
			ConditionExpression: &c.expression, ExpressionAttributeNames: c.names, ExpressionAttributeValues: c.values,
		})
		return err
	})
	if _, changed := errors.AsType[*types.ConditionalCheckFailedException](err); changed {
		return false, nil
	}
	return err == nil, err
}
