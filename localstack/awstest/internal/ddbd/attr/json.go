package attr

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// UnmarshalJSON decodes the wire format, such as {"S":"text"}. For a value that DynamoDB would reject, it returns a
// [*ValidationError] with DynamoDB's message. Any other error means that the JSON is malformed or has the wrong types.
func (v *Value) UnmarshalJSON(b []byte) error { return v.decodeAtDepth(b, 0) }

// decodeAtDepth decodes a value at the given nesting depth. The depth limit is enforced during decoding because each
// level rescans its contents, so maliciously nested input would otherwise take quadratic time.
func (v *Value) decodeAtDepth(b []byte, depth int) error {
	if kind, text := decodeScalarFast(b); kind != KindNone {
		*v = Value{Kind: kind}
		return v.decode(text)
	}
	var raw map[string]json.RawMessage
	if err := json.Unmarshal(b, &raw); err != nil {
		return err
	}
	kind := KindNone
	for name := range raw {
		k := ParseKind(name)
		if k == KindNone {
			continue
		}
		if kind != KindNone {
			return errorf("Supplied AttributeValue has more than one datatypes set, " +
				"must contain exactly one of the supported datatypes")
		}
		kind = k
	}
	if kind == KindNone {
		return errorf("Supplied AttributeValue is empty, must contain exactly one of the supported datatypes")
	}
	*v = Value{Kind: kind}
	switch {
	case kind != KindL && kind != KindM:
		return v.decode(raw[kind.String()])
	case depth == MaxDepth:
		return tooDeepError()
	case kind == KindL:
		return v.readList(raw["L"], depth+1)
	default:
		return v.readMap(raw["M"], depth+1)
	}
}

func (v *Value) readList(b []byte, depth int) error {
	var raw []json.RawMessage
	if err := json.Unmarshal(b, &raw); err != nil {
		return err
	}
	v.List = make([]Value, len(raw))
	for i := range raw {
		if err := v.List[i].decodeAtDepth(raw[i], depth); err != nil {
			return err
		}
	}
	return nil
}

func (v *Value) readMap(b []byte, depth int) error {
	var raw map[string]json.RawMessage
	if err := json.Unmarshal(b, &raw); err != nil {
		return err
	}
	v.Map = make(Item, len(raw))
	for name, elem := range raw {
		var e Value
		if err := e.decodeAtDepth(elem, depth); err != nil {
			return err
		}
		v.Map[name] = e
	}
	return nil
}

// decodeScalarFast is a fast path that avoids parsing the most common values: {"S":"…"}, {"N":"…"} and {"B":"…"} with
// no embedded quotes. It returns the kind and the quoted text, or KindNone for any other input.
func decodeScalarFast(b []byte) (Kind, []byte) {
	name, text, _ := bytes.Cut(b, []byte(":"))
	switch string(name) {
	case `{"S"`, `{"N"`, `{"B"`:
		if bytes.Count(text, []byte(`"`)) == 2 && text[0] == '"' && bytes.HasSuffix(text, []byte(`"}`)) {
			return ParseKind(string(name[2:3])), text[:len(text)-1]
		}
	}
	return KindNone, nil
}

func (v *Value) decode(raw []byte) error {
	switch v.Kind {
	case KindS:
		return json.Unmarshal(raw, &v.Str)
	case KindN:
		return v.decodeNumber(raw)
	case KindB:
		b, err := decodeBytes(raw)
		v.Str = b
		return err
	case KindBOOL:
		return json.Unmarshal(raw, &v.Bool)
	case KindNULL:
		return decodeNull(raw)
	default:
		return v.decodeSet(raw)
	}
}

func (v *Value) decodeNumber(raw []byte) (err error) {
	var s string
	if err = json.Unmarshal(raw, &s); err == nil {
		v.Num, err = ParseNumber(s)
	}
	return err
}

func decodeBytes(raw []byte) (string, error) {
	var s string
	if err := json.Unmarshal(raw, &s); err != nil {
		return "", err
	}
	b, err := base64.StdEncoding.DecodeString(s)
	return string(b), err
}

func decodeNull(raw []byte) error {
	var isNull bool
	if err := json.Unmarshal(raw, &isNull); err != nil {
		return err
	}
	if !isNull {
		return errorf(
			"One or more parameter values were invalid: Null attribute value types must have the value of true")
	}
	return nil
}

func (v *Value) decodeSet(raw []byte) error {
	var members []json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil {
		return err
	}
	if len(members) == 0 {
		return emptySetError(v.Kind)
	}
	for _, m := range members {
		e := Value{Kind: KindS}
		switch v.Kind {
		case KindNS:
			e.Kind = KindN
		case KindBS:
			e.Kind = KindB
		}
		if err := e.decode(m); err != nil {
			return err
		}
		if v.Kind == KindNS {
			v.Nums = append(v.Nums, e.Num)
		} else {
			v.Strs = append(v.Strs, e.Str)
		}
	}
	if !v.normalizeSet() {
		return v.duplicatesError(members)
	}
	return nil
}

// normalizeSet sorts and deduplicates the set's members. It returns false if there were duplicates.
func (v *Value) normalizeSet() bool {
	slices.Sort(v.Strs)
	slices.SortFunc(v.Nums, Number.Cmp)
	n := len(v.Strs) + len(v.Nums)
	v.Strs = slices.Compact(v.Strs)
	v.Nums = slices.Compact(v.Nums)
	return len(v.Strs)+len(v.Nums) == n
}

func emptySetError(k Kind) error {
	switch k {
	case KindSS:
		return errorf("One or more parameter values were invalid: An string set  may not be empty")
	case KindNS:
		return errorf("One or more parameter values were invalid: An number set  may not be empty")
	default:
		return errorf("One or more parameter values were invalid: Binary sets should not be empty")
	}
}

func (v *Value) duplicatesError(members []json.RawMessage) error {
	if v.Kind == KindNS {
		return errorf("Input collection contains duplicates")
	}
	shown := make([]string, len(members))
	for i, m := range members {
		shown[i] = strings.Trim(string(m), `"`)
	}
	list := "[" + strings.Join(shown, ", ") + "]"
	if v.Kind == KindBS {
		return errorf("One or more parameter values were invalid: Input collection %sof type BS contains duplicates.",
			list)
	}
	return errorf("One or more parameter values were invalid: Input collection %s contains duplicates.", list)
}

// MarshalJSON encodes v in DynamoDB's wire format.
func (v Value) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	v.writeJSON(&b)
	return b.Bytes(), nil
}

// MarshalJSON encodes the item with its attributes sorted by name.
func (i Item) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	i.writeJSON(&b)
	return b.Bytes(), nil
}

func (i Item) writeJSON(b *bytes.Buffer) {
	b.WriteByte('{')
	for n, name := range slices.Sorted(maps.Keys(i)) {
		if n > 0 {
			b.WriteByte(',')
		}
		writeString(b, name)
		b.WriteByte(':')
		i[name].writeJSON(b)
	}
	b.WriteByte('}')
}

func (v Value) writeJSON(b *bytes.Buffer) {
	b.WriteString(`{"` + v.Kind.String() + `":`)
	switch v.Kind {
	case KindN:
		writeString(b, v.Num.String())
	case KindB:
		writeString(b, base64.StdEncoding.EncodeToString([]byte(v.Str)))
	case KindBOOL:
		b.WriteString(map[bool]string{true: "true", false: "false"}[v.Bool])
	case KindNULL:
		b.WriteString("true")
	case KindSS, KindBS, KindNS, KindL:
		v.writeMembersJSON(b)
	case KindM:
		v.Map.writeJSON(b)
	default:
		writeString(b, v.Str)
	}
	b.WriteByte('}')
}

func (v Value) writeMembersJSON(b *bytes.Buffer) {
	b.WriteByte('[')
	sep := func(i int) {
		if i > 0 {
			b.WriteByte(',')
		}
	}
	for i, s := range v.Strs {
		sep(i)
		if v.Kind == KindBS {
			s = base64.StdEncoding.EncodeToString([]byte(s))
		}
		writeString(b, s)
	}
	for i, n := range v.Nums {
		sep(i)
		writeString(b, n.String())
	}
	for i, e := range v.List {
		sep(i)
		e.writeJSON(b)
	}
	b.WriteByte(']')
}

func writeString(b *bytes.Buffer, s string) {
	plain := true
	for i := range len(s) {
		c := s[i]
		plain = plain && c >= ' ' && c < 0x7f && c != '"' && c != '\\'
	}
	if plain {
		b.WriteByte('"')
		b.WriteString(s)
		b.WriteByte('"')
		return
	}
	quoted, _ := json.Marshal(s) // marshaling a string cannot fail
	b.Write(quoted)
}
