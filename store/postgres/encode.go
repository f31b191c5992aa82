package postgres

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"reflect"
	"time"
	"unicode"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// idOf hashes the key. The ids are then spread evenly, so that a segment of a scan is a range of the primary key.
func idOf(key store.Key) []byte {
	sum := sha256.Sum256([]byte(key.StoreID()))
	return sum[:]
}

// columnsOf returns the parameters that insertRecord and updateRecord share.
func columnsOf(rec store.Record) ([]any, error) {
	document, err := json.Marshal(toJSON(reflect.ValueOf(rec)))
	return []any{
		idOf(rec.Key), string(document), rec.MayNeedAttention(), rec.AwaitsRelay(),
		orNull(rec.ClaimedAt), orNull(rec.ExpiresAt),
	}, err
}

func orNull(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t
}

// toJSON prepares a value for encoding/json, which by itself would change invalid UTF-8 and hide bodies in base64.
// Fields with zero values are left out. The names come from the Go fields; proof/compat/v0.1 pins them.
func toJSON(v reflect.Value) any {
	switch x := v.Interface().(type) {
	case time.Time:
		return x.UTC()
	case store.State, store.Mode, store.StepState, time.Duration:
		return fmt.Sprint(x)
	case []byte:
		return pgtable.Escape(string(x))
	}
	switch v.Kind() { //nolint:exhaustive // numbers and booleans stay as they are
	case reflect.String:
		return pgtable.Escape(v.String())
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
			object[pgtable.Escape(name.String())] = toJSON(value)
		}
		return object
	case reflect.Struct:
		object := map[string]any{}
		for field, value := range v.Fields() {
			if !value.IsZero() && field.Name != "Unavailable" { // Result.Unavailable is never stored.
				object[snakeCase(field.Name)] = toJSON(value)
			}
		}
		return object
	}
	return v.Interface()
}

func snakeCase(name string) string {
	out := make([]rune, 0, 32)
	for i, r := range name {
		if i > 0 && unicode.IsUpper(r) && unicode.IsLower(rune(name[i-1])) {
			out = append(out, '_')
		}
		out = append(out, unicode.ToLower(r))
	}
	return string(out)
}
