package dynamo

import (
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// recordAttributes lists every attribute of a record's item except id. The first ones make up the id and never change.
// An UPDATE sets or removes each of the others, unless it is known to be right already, so nothing of an older record
// remains. An attribute missing from this list would be lost; storetest's rule "fields" detects that.
var recordAttributes = [...]string{ //nolint:gochecknoglobals // never written
	attrTenant, attrOperation, attrKey,
	attrSchema, attrFingerprint, attrState, attrMode, attrTransactional, attrRevision,
	attrOwner, attrFence, attrAttempt, attrRole, attrTrace, attrGeneration,
	attrReplyEpoch, attrMarks, attrResult, attrReason, attrLockedUntil,
	attrOwnerWroteAt, attrTakenBy, attrTakenUntil, attrAsks, attrOutgoing,
	attrDispatchedAt, attrWindow, attrDoubtful, attrTroubled, attrAttentionAt,
	attrFirstAttempt, attrCreatedAt, attrClaimedAt, attrExpiresAt, attrShard,
	attrKeyEpoch, attrExhaustedBy, attrRedirectedTo,
}

const unchanging = 3 // the first recordAttributes

// A shape has a bit for each of recordAttributes that a write sets or removes. Writes of one shape share their text.
type shape struct {
	updates       bool
	sets, removes uint64
}

// statements writes records in PartiQL. PartiQL has no upsert, so even an expired item refuses an INSERT.
type statements struct {
	table string

	mu    sync.Mutex
	texts map[shape]*string
}

// of gives a write. known is the item that has the revision expected; nil if nobody knows.
func (s *statements) of(expect dedupe.Expect, known, record item) types.BatchStatementRequest {
	revision, changes := expect.Revision()
	values := make([]types.AttributeValue, 0, len(record)+2)
	form, first := shape{updates: changes}, unchanging
	if !changes {
		first = 0
		values = append(values, record[attrID])
	}
	for i, name := range recordAttributes[first:] {
		v, has := record[name]
		was, had := known[name]
		switch bit := uint64(1) << (first + i); {
		case has && had && same(v, was) && name != attrRevision: // a statement has to set something
		case has:
			form.sets |= bit
			values = append(values, v)
		case changes && (had || known == nil):
			form.removes |= bit
		}
	}
	if changes {
		values = append(values, record[attrID], textValue(revision), numberValue(dedupe.SchemaVersion))
	}
	return types.BatchStatementRequest{
		Statement: s.text(form), Parameters: values,
		ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
	}
}

// mostTexts is more than records have shapes in practice.
const mostTexts = 1000

func (s *statements) text(form shape) *string {
	s.mu.Lock()
	defer s.mu.Unlock()
	text, ok := s.texts[form]
	if !ok {
		written := form.write(s.table)
		text = &written
		if s.texts == nil || len(s.texts) >= mostTexts {
			s.texts = map[shape]*string{}
		}
		s.texts[form] = text
	}
	return text
}

// write quotes names since many are reserved; table names need no more than that.
func (f shape) write(table string) string {
	var b strings.Builder
	add := func(parts ...string) {
		for _, p := range parts {
			b.WriteString(p)
		}
	}
	if !f.updates {
		add(`INSERT INTO "`, table, `" VALUE {'`, attrID, `':?`)
		for i, name := range recordAttributes {
			if f.sets&(1<<i) != 0 {
				add(`,'`, name, `':?`)
			}
		}
		add(`}`)
		return b.String()
	}
	add(`UPDATE "`, table, `"`)
	for i, name := range recordAttributes {
		switch {
		case f.sets&(1<<i) != 0:
			add(` SET "`, name, `"=?`)
		case f.removes&(1<<i) != 0:
			add(` REMOVE "`, name, `"`)
		}
	}
	add(` WHERE "`, attrID, `"=? AND "`, attrRevision, `"=? AND "`, attrSchema, `"<=?`)
	return b.String()
}
