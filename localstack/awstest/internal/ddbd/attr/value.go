package attr

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// ValidationError is an error that is returned to the client as a ValidationException.
type ValidationError struct{ Message string }

// Error returns the message without a prefix, because it is sent to clients verbatim.
func (e *ValidationError) Error() string { return e.Message }

func errorf(format string, args ...any) error {
	return &ValidationError{Message: fmt.Sprintf(format, args...)}
}

// Kind is an attribute's type.
type Kind uint8

// DynamoDB's ten attribute types, plus KindNone for the zero Value.
const (
	KindNone Kind = iota
	KindS
	KindN
	KindB
	KindBOOL
	KindNULL
	KindSS
	KindNS
	KindBS
	KindL
	KindM
)

// String returns the name used on the wire, such as "S".
func (k Kind) String() string {
	names := [...]string{"", "S", "N", "B", "BOOL", "NULL", "SS", "NS", "BS", "L", "M"}
	if int(k) >= len(names) {
		return ""
	}
	return names[k]
}

// ParseKind is the inverse of [Kind.String]. It returns KindNone for an unknown name.
func ParseKind(name string) Kind {
	for k := KindS; k <= KindM; k++ {
		if k.String() == name {
			return k
		}
	}
	return KindNone
}

// Value is a DynamoDB attribute value. Only the field that corresponds to Kind is set. The zero Value represents an
// absent attribute.
type Value struct {
	Kind Kind
	Str  string   // S, and the raw bytes of B
	Num  Number   // N
	Bool bool     // BOOL
	Strs []string // SS, and the raw bytes of BS; sorted
	Nums []Number // NS; sorted
	List []Value  // L
	Map  Item     // M
}

// Item is a DynamoDB item, which maps attribute names to values.
type Item map[string]Value

// Num returns n as an attribute value.
func Num(n Number) Value { return Value{Kind: KindN, Num: n} }

// Int returns i as an attribute value. It cannot fail, because a Number can represent every int.
func Int(i int) Value {
	n, _ := ParseNumber(strconv.Itoa(i))
	return Num(n)
}

// Exists reports whether the attribute is present, that is, whether v is not the zero Value.
func (v Value) Exists() bool { return v.Kind != KindNone }

// IsSetType reports whether v is a string, number or binary set.
func (v Value) IsSetType() bool { return v.Kind == KindSS || v.Kind == KindNS || v.Kind == KindBS }

// Equal reports whether v and o have the same type and content. The order of set members does not matter.
func (v Value) Equal(o Value) bool {
	if v.Kind != o.Kind {
		return false
	}
	switch v.Kind {
	case KindL:
		return slices.EqualFunc(v.List, o.List, Value.Equal)
	case KindM:
		return v.Map.Equal(o.Map)
	case KindNS:
		return slices.Equal(v.Nums, o.Nums)
	default:
		return v.Str == o.Str && v.Num == o.Num && v.Bool == o.Bool && slices.Equal(v.Strs, o.Strs)
	}
}

// Equal reports whether i and o have the same attributes with equal values.
func (i Item) Equal(o Item) bool {
	if len(i) != len(o) {
		return false
	}
	for name, v := range i {
		w, ok := o[name]
		if !ok || !v.Equal(w) {
			return false
		}
	}
	return true
}

// Compare compares two values of the same scalar type (S, N or B). For any other pair, ok is false: in an expression,
// such a comparison evaluates to false rather than failing.
func (v Value) Compare(o Value) (c int, ok bool) {
	if v.Kind != o.Kind {
		return 0, false
	}
	switch v.Kind {
	case KindS, KindB:
		return strings.Compare(v.Str, o.Str), true
	case KindN:
		return v.Num.Cmp(o.Num), true
	default:
		return 0, false
	}
}

// Contains implements DynamoDB's contains function. It reports whether o is a substring of v or, if v is a set or list,
// one of its elements.
func (v Value) Contains(o Value) bool {
	switch {
	case v.Kind == KindL:
		return slices.ContainsFunc(v.List, o.Equal)
	case v.Kind == KindNS && o.Kind == KindN:
		return slices.Contains(v.Nums, o.Num)
	case v.Kind == KindSS && o.Kind == KindS, v.Kind == KindBS && o.Kind == KindB:
		return slices.Contains(v.Strs, o.Str)
	case v.Kind == o.Kind && (v.Kind == KindS || v.Kind == KindB):
		return strings.Contains(v.Str, o.Str)
	default:
		return false
	}
}

// Clone returns a deep copy of v.
func (v Value) Clone() Value {
	if v.List != nil {
		list := make([]Value, len(v.List))
		for i, e := range v.List {
			list[i] = e.Clone()
		}
		v.List = list
	}
	v.Map = v.Map.Clone()
	v.Strs = slices.Clone(v.Strs)
	v.Nums = slices.Clone(v.Nums)
	return v
}

// Clone returns a deep copy of i, or nil if i is nil.
func (i Item) Clone() Item {
	if i == nil {
		return nil
	}
	c := make(Item, len(i))
	for name, v := range i {
		c[name] = v.Clone()
	}
	return c
}

// OrderPreservingEncoding encodes a key value (S, N or B) as a string whose byte order matches DynamoDB's key order.
func (v Value) OrderPreservingEncoding() string {
	if v.Kind == KindN {
		return v.Num.orderPreservingEncoding()
	}
	return v.Str
}

// Union returns the union of v and o, which must be sets of the same type.
func (v Value) Union(o Value) Value {
	u := Value{
		Kind: v.Kind,
		Strs: slices.Concat(v.Strs, o.Strs),
		Nums: slices.Concat(v.Nums, o.Nums),
	}
	u.normalizeSet()
	return u
}

// SetDifference returns the members of the set v that are not in o. ok is false if the result is empty, because
// DynamoDB cannot store an empty set.
func (v Value) SetDifference(o Value) (rest Value, ok bool) {
	rest = v.Clone()
	rest.Strs = slices.DeleteFunc(rest.Strs, func(s string) bool { return slices.Contains(o.Strs, s) })
	rest.Nums = slices.DeleteFunc(rest.Nums, func(n Number) bool { return slices.Contains(o.Nums, n) })
	return rest, len(rest.Strs)+len(rest.Nums) > 0
}

// ToGo returns the value as a string, [json.Number], []byte, bool, nil, []string, []json.Number, [][]byte, []any or
// map[string]any.
func (v Value) ToGo() any {
	switch v.Kind {
	case KindS:
		return v.Str
	case KindN:
		return json.Number(v.Num.String())
	case KindB:
		return []byte(v.Str)
	case KindBOOL:
		return v.Bool
	case KindSS:
		return append([]string{}, v.Strs...)
	case KindNS:
		return mapSlice(v.Nums, func(n Number) json.Number { return json.Number(n.String()) })
	case KindBS:
		return mapSlice(v.Strs, func(s string) []byte { return []byte(s) })
	case KindL:
		return mapSlice(v.List, Value.ToGo)
	case KindM:
		return v.Map.ToGo()
	default:
		return nil
	}
}

// ToGo returns a copy of the item in plain Go types.
func (i Item) ToGo() map[string]any {
	out := make(map[string]any, len(i))
	for name, v := range i {
		out[name] = v.ToGo()
	}
	return out
}

func mapSlice[X, Y any](list []X, f func(X) Y) []Y {
	out := make([]Y, len(list))
	for i, x := range list {
		out[i] = f(x)
	}
	return out
}

// MaxItemSize is the maximum size of an item in bytes, including attribute names.
const MaxItemSize = 400 << 10

// MaxDepth is the maximum nesting depth of lists and maps in an attribute.
const MaxDepth = 32

// Size overhead of lists and maps in bytes, from
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/CapacityUnitCalculations.html
const (
	containerOverhead = 3
	elementOverhead   = 1
)

// BilledBytes returns the size of the value as DynamoDB calculates it for billing.
func (v Value) BilledBytes() int {
	size := 0
	switch v.Kind {
	case KindN:
		return v.Num.billedBytes()
	case KindBOOL, KindNULL:
		return 1
	case KindSS, KindBS:
		for _, s := range v.Strs {
			size += len(s)
		}
	case KindNS:
		for _, n := range v.Nums {
			size += n.billedBytes()
		}
	case KindL:
		size = containerOverhead
		for _, e := range v.List {
			size += elementOverhead + e.BilledBytes()
		}
	case KindM:
		size = containerOverhead + elementOverhead*len(v.Map) + v.Map.BilledBytes()
	default:
		size = len(v.Str)
	}
	return size
}

// BilledBytes returns the size of the item as DynamoDB calculates it for billing, including attribute names.
func (i Item) BilledBytes() int {
	size := 0
	for name, v := range i {
		size += len(name) + v.BilledBytes()
	}
	return size
}

// Length implements DynamoDB's size function. It returns the number of bytes in a string or binary value, or the number
// of elements in a set, list or map. ok is false for other types.
func (v Value) Length() (n int, ok bool) {
	switch v.Kind {
	case KindS, KindB:
		return len(v.Str), true
	case KindSS, KindBS:
		return len(v.Strs), true
	case KindNS:
		return len(v.Nums), true
	case KindL:
		return len(v.List), true
	case KindM:
		return len(v.Map), true
	default:
		return 0, false
	}
}

func (v Value) nestingDepth() int {
	deepest := 0
	switch v.Kind {
	case KindL:
		for _, e := range v.List {
			deepest = max(deepest, e.nestingDepth())
		}
	case KindM:
		for _, e := range v.Map {
			deepest = max(deepest, e.nestingDepth())
		}
	default:
		return 0
	}
	return deepest + 1
}

func tooDeepError() error {
	return errorf("Nesting Levels have exceeded supported limits: attributes can be nested up to %d levels", MaxDepth)
}

// CheckDepth rejects an item that nests lists and maps too deeply.
func (i Item) CheckDepth() error {
	for _, v := range i {
		if v.nestingDepth() > MaxDepth {
			return tooDeepError()
		}
	}
	return nil
}
