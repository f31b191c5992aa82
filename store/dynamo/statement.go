package dynamo

import (
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// recordAttributes are all that an item of a record can have beside its id: first those that the id is made of, which never change. An UPDATE
// sets the others that the record has and removes the rest, but for what is known to be so already: what is stored is then the record and nothing of an
// older one. One that is missing here would be lost; the rule "fields" of package storetest sees it.
var recordAttributes = [...]string{ //nolint:gochecknoglobals // never written
	attrTenant, attrOperation, attrKey,
	attrSchema, attrFingerprint, attrState, attrMode, attrTransactional, attrRevision, attrOwner, attrFence, attrAttempt, attrTrace, attrGeneration,
	attrReplyEpoch, attrMarks, attrResult, attrReason, attrLockedUntil, attrOwnerWroteAt, attrTakenBy, attrTakenUntil, attrAsks, attrOutgoing,
	attrDispatchedAt, attrWindow, attrDoubtful, attrTroubled, attrAttentionAt, attrFirstAttempt, attrCreatedAt, attrClaimedAt, attrExpiresAt, attrShard,
	attrKeyEpoch, attrExhaustedBy,
}

const unchanging = 3 // the first recordAttributes

// A shape says which recordAttributes a write sets and removes, a bit for each. All writes of one shape have the same text.
type shape struct {
	updates       bool
	sets, removes uint64
}

// statements writes records in PartiQL. An INSERT is refused by any item, an expired one too: PartiQL has no write that takes the place of an
// item or makes one.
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
		Statement: s.text(form), Parameters: values, ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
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
