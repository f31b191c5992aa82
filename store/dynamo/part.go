package dynamo

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// attrDigest (type B) holds a part's digest, the same as in the record's result. The put of a part compares it.
const attrDigest = "digest"

const (
	// inlineLimit is one write unit. A duplicate is billed by the size of the item that refuses it.
	inlineLimit = 1024
	// itemLimit: https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/Constraints.html
	itemLimit = 400 << 10
	// idLimit of a partition key, in bytes: same page.
	idLimit = 2048
)

// pointer locates a part: the item that holds a separately stored result.
type pointer struct {
	id      string
	digest  []byte
	expires int64 // of the part, in seconds since 1970; 0: never
}

// note encodes the pointer for [dedupe.Result.Apart].
func (p pointer) note() string {
	return strconv.FormatInt(p.expires, 10) + "." + base64.RawURLEncoding.EncodeToString(p.digest) + "." + p.id
}

var errNote = errors.New("Result.Apart does not come from this store")

// pointerOf is the inverse of note.
func pointerOf(note string) (p pointer, err error) {
	expires, rest, ok := strings.Cut(note, ".")
	digest, id, also := strings.Cut(rest, ".")
	if !ok || !also || id == "" {
		return p, errNote
	}
	p.id = id
	if p.expires, err = strconv.ParseInt(expires, 10, 64); err != nil {
		return p, errNote
	}
	if p.digest, err = base64.RawURLEncoding.DecodeString(digest); err != nil {
		return p, errNote
	}
	return p, nil
}

func (d *decoder) pointer() *pointer {
	id := d.text(resApart)
	if id == "" {
		return nil
	}
	return &pointer{id: id, digest: d.bytes(resDigest)}
}

// ownerID is the id of the owner's separate result. It cannot collide: no record's id begins with r or q, and the
// owner's token is delimited. It needs no pointer in the record, so [Store.FindResult] can find a dead owner's result.
//
// The token keeps a former owner from overwriting its successor's result.
func ownerID(rec *dedupe.Record) string { return ownerText(rec) + rec.Key.StoreID() }

// ownerText is the token with its length. An id must be text, so a token that is not UTF-8 is encoded and gets another
// first letter. The ledger never makes such tokens.
func ownerText(rec *dedupe.Record) string {
	kind, owner := "r", rec.Owner
	if !utf8.ValidString(owner) {
		kind, owner = "q", base64.RawURLEncoding.EncodeToString([]byte(owner))
	}
	return kind + strconv.Itoa(len(owner)) + ":" + owner
}

// partID is the id of a reconciler's or an operator's result, or of an owner's second one. The digest keeps them from
// replacing each other or being mistaken for the handler's result. It never equals an [ownerID]: base64 has no colon,
// and a record's id has one in its first four characters.
func partID(rec *dedupe.Record, digest []byte) string {
	return ownerText(rec) + base64.RawURLEncoding.EncodeToString(digest[:16]) + rec.Key.StoreID()
}

// items encodes a record, and its part if the result must be stored separately.
func items(rec *dedupe.Record) (record, part item, err error) {
	if record, err = encode(rec); err != nil {
		return nil, nil, err
	}
	switch {
	case rec.Result == nil:
	case rec.Result.Apart != "":
		where, err := pointerOf(rec.Result.Apart)
		if err != nil {
			return nil, nil, err
		}
		record[attrResult] = pointing(rec, where.id, where.digest)
	default:
		record[attrResult] = &types.AttributeValueMemberM{Value: encodeResult(*rec.Result)}
		if part, err = moveApart(record, rec); err != nil {
			return nil, nil, err
		}
	}
	for _, it := range []item{record, part} {
		if n := itemSize(it); n > itemLimit {
			return nil, nil, fmt.Errorf("%w: an item of %d bytes with its names, where DynamoDB holds %d",
				dedupe.ErrTooLarge, n, itemLimit)
		}
	}
	return record, part, nil
}

// moveApart takes the result out of an item that is larger than one unit, if that makes the item cheaper. With a long
// key the pointer may be larger than the result.
func moveApart(record item, rec *dedupe.Record) (part item, err error) {
	inline := itemSize(record)
	if inline <= inlineLimit || len(rec.Result.Body)+len(rec.Result.Headers)+len(rec.Result.Outgoing) == 0 {
		return nil, nil
	}
	whole := record[attrResult]
	digest := digestOf(*rec.Result)
	record[attrResult] = pointing(rec, ownerID(rec), digest)
	if units(itemSize(record)) >= units(inline) {
		record[attrResult] = whole
		return nil, nil
	}
	if n := len(partID(rec, digest)); n > idLimit {
		return nil, fmt.Errorf("the id of the result's item has %d bytes, DynamoDB allows %d", n, idLimit)
	}
	e := encoder{item: item{}}
	if err := e.identity(rec); err != nil { // the part gets the record's expiry, so neither outlives the other
		return nil, err
	}
	e.text(attrID, ownerID(rec))
	e.bytes(attrDigest, digest)
	e.item[attrResult] = whole
	return e.item, nil
}

// pointing returns the record's result attribute for a separately stored result.
func pointing(rec *dedupe.Record, id string, digest []byte) types.AttributeValue {
	small := *rec.Result
	small.Headers, small.Body, small.Outgoing = nil, nil, nil
	if rec.Outgoing > 0 || len(rec.Result.Outgoing) > 0 {
		small.Outgoing = []dedupe.Outgoing{} // a release that knows no messages then leaves the record alone
	}
	e := encoder{item: encodeResult(small)}
	e.text(resApart, id)
	e.bytes(resDigest, digest)
	return &types.AttributeValueMemberM{Value: e.item}
}

// relocate moves a part that is not written yet to another id.
func relocate(record, part item, id string) {
	part[attrID] = textValue(id)
	if m, ok := record[attrResult].(*types.AttributeValueMemberM); ok {
		m.Value[resApart] = textValue(id)
	}
}

func units(size int) int { return (size + inlineLimit - 1) / inlineLimit }
