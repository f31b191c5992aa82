package dynamo

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// FetchResult implements [dedupe.ResultFetcher] with one consistent read, billed by the result's size. A result that is
// missing or has changed is marked unavailable. The operation stays completed.
func (s *Store) FetchResult(ctx context.Context, rec dedupe.Record) (dedupe.Result, error) {
	res, err := s.fetch(ctx, rec)
	if err != nil {
		return dedupe.Result{}, s.failed("read a result from", err)
	}
	return res, nil
}

func (s *Store) fetch(ctx context.Context, rec dedupe.Record) (dedupe.Result, error) {
	if rec.Result == nil || rec.Result.Apart == "" {
		return dedupe.Result{}, errors.New("the record has no result that is kept apart")
	}
	where, err := pointerOf(rec.Result.Apart)
	if err != nil {
		return dedupe.Result{}, err
	}
	it, err := s.get(ctx, where.id)
	if err != nil {
		return dedupe.Result{}, err
	}
	res, ok := resultOf(it)
	if !ok || !bytes.Equal(digestOf(res), where.digest) {
		res = *rec.Clone().Result
		res.Headers, res.Body, res.Outgoing, res.Unavailable = nil, nil, nil, true
	}
	res.Apart = rec.Result.Apart
	return res, nil
}

// FindResult implements [dedupe.ResultFinder] with one consistent read. It finds a result that a plain Swap stored
// before its record. It never finds a transaction's result, which is written with the record or not at all.
//
// It never finds a reconciler's or an operator's result either. If their record write was refused, the leftover result
// must not resolve the operation, so it is stored under another id.
func (s *Store) FindResult(ctx context.Context, rec dedupe.Record) (dedupe.Result, bool, error) {
	if err := storable(rec.Key); err != nil {
		return dedupe.Result{}, false, s.failed("look for a result in", err)
	}
	where := pointer{id: ownerID(&rec)}
	if rec.Owner == "" || len(where.id) > idLimit {
		return dedupe.Result{}, false, nil
	}
	it, err := s.get(ctx, where.id)
	if err != nil {
		return dedupe.Result{}, false, s.failed("look for a result in", err)
	}
	res, ok := resultOf(it)
	if !ok || !where.fill(it, res) {
		return dedupe.Result{}, false, nil // an unreadable result proves nothing
	}
	res.Apart = where.note()
	return res, true, nil
}

// fill copies the digest and expiry from a part, if it is intact.
func (p *pointer) fill(it item, res dedupe.Result) bool {
	d := &decoder{item: it}
	expires := d.expiry()
	p.digest, p.expires = d.bytes(attrDigest), expiryOf(&dedupe.Record{ExpiresAt: expires})
	return d.err == nil && bytes.Equal(digestOf(res), p.digest)
}

// resultOf decodes a part. ok is false if the part is missing or damaged.
func resultOf(it item) (res dedupe.Result, ok bool) {
	d := &decoder{item: it}
	r, where := d.result()
	if d.err != nil || r == nil || where != nil {
		return dedupe.Result{}, false
	}
	return *r, true
}

// ready stores a separate result before its record, so that a record never points to a missing result. After a crash in
// between, the part alone shows that the handler succeeded.
func (s *Store) ready(ctx context.Context, expect dedupe.Expect, next *dedupe.Record, record, part item) error {
	switch {
	case part != nil:
		return s.putPart(ctx, expect, next, record, part)
	case next.Result != nil && next.Result.Apart != "":
		return s.prolong(ctx, next)
	}
	return nil
}

// putPart writes a part under the owner's id. It uses the part's own id instead if the writer is not the owner, or if
// the owner's id already holds another result.
//
// This guards against a race. An owner whose lease has ended reports its result while a reconciler resolves the same
// record. Both put a part under one owner token, and then one record write wins. If one part could replace the other,
// the winner's record could point to the loser's result. So a put succeeds only if the id is free or, on a retry, holds
// the same result.
func (s *Store) putPart(ctx context.Context, expect dedupe.Expect, next *dedupe.Record, record, part item) error {
	digest := digestOf(*next.Result)
	w := placing{
		part:   part,
		digest: digest,
		sent:   !next.DispatchedAt.IsZero(),
		unsent: next.Undispatched() && next.Generation == 0,
	}
	if expect.FromOwner() || w.sent {
		// A part with sent messages already exists, under the owner's id or its own.
		w.stands = !expect.FromOwner()
		if done, err := s.take(ctx, w); err != nil || done {
			return err
		}
	}
	relocate(record, part, partID(next, digest))
	w.stands = false
	done, err := s.take(ctx, w)
	if err == nil && !done {
		err = &ItemError{Attribute: attrDigest, Problem: "of a result's item is not the one in its id"}
	}
	return err
}

// placing is one put of a part.
type placing struct {
	part   item
	digest []byte
	stands bool // only overwrite the same result; never create it
	// sent means that the part's messages were sent. While they are unsent, neither record nor part expires. Afterwards
	// both must, or the part would stay forever.
	sent, unsent bool
}

// take makes one put. If another result is there, it writes nothing and done is false. A retry may only extend the
// expiry, so that a delayed older attempt cannot make the part expire before its record.
func (s *Store) take(ctx context.Context, w placing) (done bool, err error) {
	c := condition{
		expression: "#digest = :digest",
		names:      map[string]string{"#digest": attrDigest},
		values:     item{":digest": &types.AttributeValueMemberB{Value: w.digest}},
	}
	if w.unsent { // a delayed put must not undo the write that followed the sending
		c.expression += " AND attribute_not_exists(" + attrExpiresAt + ")"
	}
	if at, ok := w.part[attrExpiresAt]; ok {
		later := attrExpiresAt + " <= :at"
		if w.sent {
			later = "(attribute_not_exists(" + attrExpiresAt + ") OR " + later + ")"
		}
		c.expression += " AND " + later
		c.values[":at"] = at
	}
	if !w.stands {
		c.expression = "attribute_not_exists(" + attrID + ") OR " + c.expression
	}
	err = s.put(ctx, &dynamodb.PutItemInput{
		TableName: &s.table, Item: w.part,
		ConditionExpression: &c.expression, ExpressionAttributeNames: c.names, ExpressionAttributeValues: c.values,
		ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
	})
	refused, ok := errors.AsType[*types.ConditionalCheckFailedException](err)
	if !ok {
		return err == nil, err
	}
	it := refused.Item
	if len(it) == 0 {
		id, _ := textOf(w.part[attrID])
		if it, err = s.get(ctx, id); err != nil {
			return false, fmt.Errorf("reading what refused a result: %w", err)
		}
	}
	there := (&decoder{item: it}).bytes(attrDigest)
	return bytes.Equal(there, w.digest), nil
}

// prolong gives a part its record's expiry. That expiry changes when a record is resolved with its long-dead owner's
// result, or when its messages have been sent. A missing part stays missing; FetchResult reports it.
func (s *Store) prolong(ctx context.Context, next *dedupe.Record) error {
	where, err := pointerOf(next.Result.Apart)
	if err != nil {
		return err
	}
	until, sent := expiryOf(next), !next.DispatchedAt.IsZero()
	switch {
	case where.expires == 0 && (until == 0 || !sent), until != 0 && where.expires != 0 && until <= where.expires:
		return nil
	}
	it, err := s.get(ctx, where.id)
	if err != nil {
		return err
	}
	if res, ok := resultOf(it); !ok || !bytes.Equal(digestOf(res), where.digest) {
		return nil
	}
	it[attrDigest] = &types.AttributeValueMemberB{Value: where.digest}
	if it[attrExpiresAt] = numberValue(until); until == 0 {
		delete(it, attrExpiresAt)
	}
	_, err = s.take(ctx, placing{part: it, digest: where.digest, sent: sent})
	return err
}
