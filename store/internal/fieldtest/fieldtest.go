// Package fieldtest lists the stored fields of a record, so that each store's tests can check their names.
package fieldtest

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/store"
)

// RecordPerField returns a record for each stored field, in which only that field is set. The map's key is the path of
// the field's tags, such as "steps.provider_id". The test fails if a tag is missing, malformed or used twice.
func RecordPerField(tb testing.TB) map[string]store.Record {
	tb.Helper()
	b := &singleFieldRecordBuilder{tb: tb, records: map[string]store.Record{}, seen: map[string]bool{}}
	b.walkFields("", reflect.ValueOf(&b.rec).Elem())
	return b.records
}

// A singleFieldRecordBuilder sets one field of rec at a time, and keeps a copy each time.
type singleFieldRecordBuilder struct {
	tb      testing.TB
	rec     store.Record
	records map[string]store.Record
	seen    map[string]bool
}

var snakeCase = regexp.MustCompile(`^[a-z]+(_[a-z]+)*$`)

func (b *singleFieldRecordBuilder) walkFields(parent string, v reflect.Value) {
	for field, value := range v.Fields() {
		tag := field.Tag.Get("stored")
		path := strings.TrimPrefix(parent+"."+tag, ".")
		switch {
		case tag == "-":
		case tag == "" && hasFields(field.Type): // an untagged struct is flattened into its parent
			b.walkFields(parent, value)
		case !snakeCase.MatchString(tag) || b.seen[path]:
			b.tb.Errorf("%v.%s: got the tag stored:%q, want a unique name in snake case", v.Type(), field.Name, tag)
		default:
			b.seen[path] = true
			b.walkField(path, value)
			value.SetZero()
		}
	}
}

func (b *singleFieldRecordBuilder) walkField(path string, v reflect.Value) {
	switch {
	case hasFields(v.Type()):
		b.walkFields(path, v)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		b.walkField(path, v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		b.walkField(path, v.Index(0))
	default:
		v.Set(reflect.ValueOf(nonZeroValue(v.Kind())).Convert(v.Type()))
		b.records[path] = b.rec.Clone()
	}
}

func hasFields(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t != reflect.TypeFor[time.Time]()
}

// nonZeroValue returns a value of the given kind that no store treats as unset.
func nonZeroValue(kind reflect.Kind) any {
	switch kind { //nolint:exhaustive // the rest are numbers
	case reflect.String:
		return "text"
	case reflect.Bool:
		return true
	case reflect.Map:
		return map[string]string{"name": "value"}
	case reflect.Struct:
		return time.Unix(1, 0).UTC()
	case reflect.Int64:
		return time.Second
	default:
		return 1
	}
}
