package postgres

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// This file converts between a [store.Record] and its row. The whole record is stored as a jsonb document in the
// "record" column. A few values are duplicated in other columns for indexing and filtering.

// rowIDOf returns the primary key of a record's row. Hashing distributes the ids evenly, so a scan can be split into
// segments by primary key range.
func rowIDOf(key store.Key) []byte {
	sum := sha256.Sum256([]byte(key.StoreID()))
	return sum[:]
}

// columnValues returns the parameters that insertRecord and updateRecord share.
func columnValues(rec store.Record) ([]any, error) {
	document, err := json.Marshal(toJSON(reflect.ValueOf(rec)))
	return []any{
		rowIDOf(rec.Key), string(document), rec.MayNeedAttention(), rec.AwaitsRelay(),
		timeOrNull(rec.Lease.ClaimedAt), timeOrNull(rec.ExpiresAt),
	}, err
}

func timeOrNull(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t
}

// toJSON prepares a value for encoding/json, which would otherwise replace invalid UTF-8 and encode bodies as
// unreadable base64. Zero-valued fields are omitted. Field names come from the "stored" tags and are pinned by
// tests/compat/v0.1.
func toJSON(v reflect.Value) any {
	switch x := v.Interface().(type) {
	case time.Time:
		return x.UTC()
	case store.State, store.RecoveryMode, store.StepState, time.Duration:
		return fmt.Sprint(x)
	case []byte:
		return pgtable.EscapeText(string(x))
	}
	switch v.Kind() { //nolint:exhaustive // numbers and booleans stay as they are
	case reflect.String:
		return pgtable.EscapeText(v.String())
	case reflect.Pointer:
		return toJSON(v.Elem())
	case reflect.Slice:
		list := make([]any, v.Len())
		for i := range list {
			list[i] = toJSON(v.Index(i))
		}
		return list
	case reflect.Map:
		object := map[string]any{}
		for name, value := range v.Seq2() {
			object[pgtable.EscapeText(name.String())] = toJSON(value)
		}
		return object
	case reflect.Struct:
		object := map[string]any{}
		eachField(v, func(name string, value reflect.Value) {
			if !value.IsZero() {
				object[name] = toJSON(value)
			}
		})
		return object
	}
	return v.Interface()
}

// eachField visits the stored fields of a struct in declaration order, descending into untagged nested structs.
func eachField(v reflect.Value, visit func(name string, value reflect.Value)) {
	for field, value := range v.Fields() {
		switch name := field.Tag.Get("stored"); name {
		case "-":
		case "":
			eachField(value, visit)
		default:
			visit(name, value)
		}
	}
}

// decodeRecord decodes the "record" column. Its errors include field names but never values, which may contain personal
// data.
func decodeRecord(stored []byte) (store.Record, error) {
	var document any
	d := json.NewDecoder(bytes.NewReader(stored))
	d.UseNumber()
	if err := d.Decode(&document); err != nil {
		return store.Record{}, fmt.Errorf("%w: the record column is not JSON", store.ErrCorrupt)
	}
	var rec store.Record
	err := fromJSON(document, reflect.ValueOf(&rec).Elem())
	switch {
	case rec.Schema > store.SchemaVersion: // Schema is set even after an error in another field.
		return store.Record{}, store.ErrNewerSchema
	case err != nil:
		return store.Record{}, fmt.Errorf("%w: %w", store.ErrCorrupt, err)
	case rec.Schema == 0 || rec.State == store.StateAbsent || rec.Revision == "":
		return store.Record{}, fmt.Errorf("%w: restore its schema, state and revision", store.ErrCorrupt)
	}
	return rec, nil
}

// storeIDOf returns the [store.Key.StoreID] of a row that cannot be decoded, or "" if its key is corrupt too.
func storeIDOf(rowID, stored []byte) string {
	var document struct {
		Key any `json:"key"`
	}
	var key store.Key
	if json.Unmarshal(stored, &document) != nil || fromJSON(document.Key, reflect.ValueOf(&key).Elem()) != nil {
		return ""
	}
	if !bytes.Equal(rowIDOf(key), rowID) {
		return ""
	}
	return key.StoreID()
}

var errInvalidValue = errors.New("invalid value")

// fromJSON is the inverse of toJSON. It ignores unknown fields.
func fromJSON(from any, to reflect.Value) error {
	if to.Kind() == reflect.Pointer {
		to.Set(reflect.New(to.Type().Elem()))
		to = to.Elem()
	}
	switch from := from.(type) {
	case string:
		if text, err := pgtable.UnescapeText(from); err == nil && decodeText(text, to) {
			return nil
		}
	case json.Number, bool:
		if json.Unmarshal(fmt.Append(nil, from), to.Addr().Interface()) == nil {
			return nil
		}
	case []any:
		if to.Kind() == reflect.Slice {
			return decodeSlice(from, to)
		}
	case map[string]any:
		if to.Kind() == reflect.Map {
			return decodeMap(from, to)
		}
		if to.Kind() == reflect.Struct && to.Type() != reflect.TypeFor[time.Time]() {
			return decodeStruct(from, to)
		}
	}
	return errInvalidValue
}

func decodeText(text string, to reflect.Value) bool {
	var err error
	ok := true
	switch p := to.Addr().Interface().(type) {
	case *time.Time:
		*p, err = time.Parse(time.RFC3339Nano, text)
	case *time.Duration:
		*p, err = time.ParseDuration(text)
	case *store.State:
		*p, ok = store.ParseState(text)
	case *store.RecoveryMode:
		*p, ok = store.ParseRecoveryMode(text)
	case *store.StepState:
		*p, ok = store.ParseStepState(text)
	case *[]byte:
		*p = []byte(text)
	default:
		ok = to.Kind() == reflect.String
		if ok {
			to.SetString(text)
		}
	}
	return ok && err == nil
}

func decodeSlice(from []any, to reflect.Value) error {
	to.Set(reflect.MakeSlice(to.Type(), len(from), len(from)))
	for i, element := range from {
		if err := fromJSON(element, to.Index(i)); err != nil {
			return err
		}
	}
	return nil
}

func decodeMap(from map[string]any, to reflect.Value) error {
	to.Set(reflect.MakeMap(to.Type()))
	for name, member := range from {
		key, value := reflect.New(to.Type().Key()).Elem(), reflect.New(to.Type().Elem()).Elem()
		if err := cmp.Or(fromJSON(name, key), fromJSON(member, value)); err != nil {
			return err
		}
		to.SetMapIndex(key, value)
	}
	return nil
}

func decodeStruct(from map[string]any, to reflect.Value) (firstErr error) {
	eachField(to, func(name string, value reflect.Value) {
		if member, ok := from[name]; ok {
			if err := fromJSON(member, value); err != nil && firstErr == nil {
				firstErr = fmt.Errorf("%s: %w", name, err)
			}
		}
	})
	return firstErr
}
