package versions

import (
	"encoding/binary"
	"reflect"
	"time"

	"github.com/claimonce/claimonce/store"
)

// describeFully returns a text that only equal records share. It uses reflection, so that it misses no new field.
func describeFully(rec store.Record) string {
	return string(appendValue(make([]byte, 0, 256), reflect.ValueOf(&rec).Elem()))
}

func appendValue(text []byte, v reflect.Value) []byte {
	switch kind := v.Kind(); {
	case v.IsZero():
		return append(text, 0)
	case v.Type() == reflect.TypeFor[time.Time]():
		t, _ := reflect.TypeAssert[time.Time](v)
		return binary.AppendVarint(append(text, 1), t.Sub(now()).Milliseconds())
	case v.CanInt():
		return binary.AppendVarint(append(text, 1), v.Int())
	case v.CanUint():
		return binary.AppendUvarint(append(text, 1), v.Uint())
	case kind == reflect.Bool:
		return append(text, 1)
	case kind == reflect.String:
		return append(append(append(text, 1), v.String()...), 0)
	case kind == reflect.Struct:
		text = append(text, 1)
		for _, field := range v.Fields() {
			text = appendValue(text, field)
		}
		return text
	case kind == reflect.Slice:
		text = binary.AppendVarint(append(text, 1), int64(v.Len()))
		for i := range v.Len() {
			text = appendValue(text, v.Index(i))
		}
		return text
	}
	panic("versions: a record holds a " + v.Type().String() + "; clear it in catalogue.number, or describe it here")
}
