package payloadhash

import (
	"bytes"
	"cmp"
	"hash"
	"slices"
	"strconv"
	"unicode"
	"unicode/utf8"
)

// A retry may serialize the same JSON value differently but must still get the same hash. The hash is therefore
// computed over a canonical form, which has no whitespace, sorted members, and a single representation of each string
// and number. Two settings restrict what is hashed: Select picks one part of the body, and Volatile excludes fields
// that change between retries.

// A jsonCanonicalizer produces the canonical form of a body in a single pass. It does not build a parse tree, so its
// memory use is a small multiple of the body's size.
//
// Each value is appended to out as it is parsed, then removed if it is excluded. An object's members are sorted when
// its closing brace is reached. The names and members fields are stacks, from which each object pops its own entries
// when it is closed.
type jsonCanonicalizer struct {
	body  []byte
	pos   int
	depth int

	out     []byte         // canonical text so far
	names   []byte         // decoded names of all objects that are still open
	members []objectMember // members of all objects that are still open
	sortBuf []byte         // scratch space for sorting members

	ignoredDepth int // number of enclosing values that are excluded from the digest

	keptValues   int    // number of scalars and empty containers kept so far
	selection    []byte // canonical form of the value matched by Select
	hasSelection bool
}

type objectMember struct {
	bodyOffset         int // offset in body, for error messages
	nameStart, nameEnd int // range in names
	outStart, outEnd   int // range in out; empty if the member was dropped
	dropped            bool
}

// canonicalize returns the body's canonical form. The result may share memory with s.
func canonicalize(body []byte, c *compiledConfig, s *scratchBuffers) ([]byte, error) {
	maxLen := len(body) + len(body)/8
	buf := s.alloc(maxLen + min(maxLen, 256)) // enough for the names in most bodies
	j := &jsonCanonicalizer{body: body, out: buf[:0:maxLen], names: buf[maxLen:maxLen], members: s.members[:0]}
	if bytes.HasPrefix(body, []byte("\xef\xbb\xbf")) {
		return nil, j.errorAt(0, reasonBOM)
	}
	root := jsonPointerCursor{onSelectPath: true, remainingSelect: c.selectPath}
	if c.volatile != nil {
		root.volatile = []*jsonPointerNode{c.volatile}
	}
	j.skipSpace()
	if err := j.parseAndSelect(root); err != nil {
		return nil, err
	}
	j.skipSpace()
	if j.pos < len(body) {
		return nil, j.errorAt(j.pos, reasonTrailingData)
	}
	if !j.hasSelection {
		return nil, j.errorAt(-1, reasonSelectNotFound)
	}
	return j.selection, nil
}

func (j *jsonCanonicalizer) errorAt(offset int, reason string) error {
	if offset >= len(j.body) {
		reason = reasonUnexpectedEnd
	}
	return &MalformedBodyError{Offset: offset, Reason: reason}
}

// peek returns the next byte, or 0 at the end of the body. Callers don't need to distinguish the end from a NUL byte,
// because NUL is not valid in JSON.
func (j *jsonCanonicalizer) peek() byte {
	if j.pos < len(j.body) {
		return j.body[j.pos]
	}
	return 0
}

func (j *jsonCanonicalizer) skipSpace() {
	for j.pos < len(j.body) {
		switch j.body[j.pos] {
		case ' ', '\t', '\n', '\r':
			j.pos++
		default:
			return
		}
	}
}

func (j *jsonCanonicalizer) parseAndSelect(cursor jsonPointerCursor) error {
	start, kept := len(j.out), j.keptValues
	if err := j.parseValue(cursor); err != nil {
		return err
	}
	if !cursor.onSelectPath || len(cursor.remainingSelect) > 0 {
		return nil
	}
	if j.keptValues == kept { // Volatile excluded everything in the selection.
		return j.errorAt(-1, reasonAllVolatile)
	}
	// Copy the selection, because the enclosing objects will reorder their members.
	j.selection = j.out[start:]
	j.hasSelection = true
	if start > 0 {
		j.selection = bytes.Clone(j.selection)
	}
	return nil
}

func (j *jsonCanonicalizer) parseValue(cursor jsonPointerCursor) error {
	switch c := j.peek(); {
	case c == '{':
		return j.parseContainer(cursor, '}', j.parseObject)
	case c == '[':
		return j.parseContainer(cursor, ']', j.parseArray)
	case c == '"':
		j.keptValues++
		return j.parseString()
	case c == '-' || '0' <= c && c <= '9':
		j.keptValues++
		return j.parseNumber()
	}
	for _, literal := range [...]string{"true", "false", "null"} {
		if bytes.HasPrefix(j.body[j.pos:], []byte(literal)) {
			j.keptValues++
			j.pos += len(literal)
			j.out = append(j.out, literal...)
			return nil
		}
	}
	return j.errorAt(j.pos, reasonExpectedValue)
}

func (j *jsonCanonicalizer) parseContainer(
	cursor jsonPointerCursor, end byte, parseItems func(jsonPointerCursor) error,
) error {
	j.depth++
	if j.depth > maxDepth {
		return j.errorAt(j.pos, reasonTooDeep)
	}
	j.out = append(j.out, j.body[j.pos])
	j.pos++
	j.skipSpace()
	if j.peek() == end {
		j.keptValues++
	} else if err := parseItems(cursor); err != nil {
		return err
	}
	j.pos++
	j.out = append(j.out, end)
	j.depth--
	return nil
}

func (j *jsonCanonicalizer) parseArray(cursor jsonPointerCursor) error {
	start := len(j.out)
	for i := 0; ; i++ {
		var inner jsonPointerCursor
		var drop bool
		if !cursor.matchesNoPointer() {
			var index [20]byte
			inner, drop = cursor.descend(strconv.AppendInt(index[:0], int64(i), 10))
		}
		if err := j.parseItem(cursor, inner, drop, j.writeComma(start)); err != nil {
			return err
		}
		j.skipSpace()
		switch j.peek() {
		case ']':
			return nil
		case ',':
			j.pos++
			j.skipSpace()
		default:
			return j.errorAt(j.pos, reasonExpectedArrayEnd)
		}
	}
}

// writeComma appends a comma unless the container whose contents begin at offset start is still empty. It returns the
// offset to rewind to if the next item is dropped.
func (j *jsonCanonicalizer) writeComma(start int) int {
	mark := len(j.out)
	if mark > start {
		j.out = append(j.out, ',')
	}
	return mark
}

// parseItem parses an object member's value or an array element. Dropped items are validated too, because other JSON
// parsers would reject the body if one of them were malformed.
func (j *jsonCanonicalizer) parseItem(cursor, inner jsonPointerCursor, drop bool, mark int) error {
	kept, ignoredDepth := j.keptValues, j.ignoredDepth
	if drop || len(cursor.remainingSelect) > 0 && !inner.onSelectPath {
		j.ignoredDepth++
	}
	if err := j.parseAndSelect(inner); err != nil {
		return err
	}
	j.ignoredDepth = ignoredDepth
	if drop {
		j.out, j.keptValues = j.out[:mark], kept
	}
	return nil
}

func (j *jsonCanonicalizer) parseObject(cursor jsonPointerCursor) error {
	start, numMembers, namesLen := len(j.out), len(j.members), len(j.names)
	for {
		if err := j.parseMember(cursor, start); err != nil {
			return err
		}
		j.skipSpace()
		switch j.peek() {
		case '}':
			err := j.sortMembers(start, j.members[numMembers:])
			if err == nil && j.ignoredDepth == 0 {
				err = j.checkCaseCollisions(j.members[numMembers:])
			}
			j.members, j.names = j.members[:numMembers], j.names[:namesLen]
			return err
		case ',':
			j.pos++
			j.skipSpace()
		default:
			return j.errorAt(j.pos, reasonExpectedObjectEnd)
		}
	}
}

func (j *jsonCanonicalizer) parseMember(cursor jsonPointerCursor, start int) error {
	m := objectMember{bodyOffset: j.pos, nameStart: len(j.names)}
	if j.peek() != '"' {
		return j.errorAt(j.pos, reasonExpectedName)
	}
	if err := j.decodeString(); err != nil {
		return err
	}
	m.nameEnd = len(j.names)
	j.skipSpace()
	if j.peek() != ':' {
		return j.errorAt(j.pos, reasonExpectedColon)
	}
	j.pos++
	j.skipSpace()
	name := j.names[m.nameStart:m.nameEnd]
	inner, drop := cursor.descend(name)
	mark := j.writeComma(start)
	outStart := len(j.out)
	j.out = append(appendQuoted(j.out, name), ':')
	if err := j.parseItem(cursor, inner, drop, mark); err != nil {
		return err
	}
	m.outEnd = len(j.out)
	m.dropped = drop
	m.outStart = min(outStart, m.outEnd)
	j.members = append(j.members, m)
	return nil
}

// sortMembers sorts the members in out[start:]. It rejects duplicate names, even among dropped members.
func (j *jsonCanonicalizer) sortMembers(start int, members []objectMember) error {
	name := func(m objectMember) []byte { return j.names[m.nameStart:m.nameEnd] }
	byName := func(a, b objectMember) int {
		if c := bytes.Compare(name(a), name(b)); c != 0 {
			return c
		}
		return a.bodyOffset - b.bodyOffset
	}
	sorted := slices.IsSortedFunc(members, byName)
	if !sorted {
		slices.SortFunc(members, byName)
	}
	for i := range members[1:] {
		if bytes.Equal(name(members[i]), name(members[i+1])) {
			return j.errorAt(members[i+1].bodyOffset, reasonDuplicate)
		}
	}
	if sorted {
		return nil
	}
	j.sortBuf = append(j.sortBuf[:0], j.out[start:]...)
	j.out = j.out[:start]
	for _, m := range members {
		if m.outStart == m.outEnd {
			continue
		}
		if len(j.out) > start {
			j.out = append(j.out, ',')
		}
		j.out = append(j.out, j.sortBuf[m.outStart-start:m.outEnd-start]...)
	}
	return nil
}

// checkCaseCollisions rejects member names that differ only in case, unless both members are dropped. encoding/json
// decodes such members into the same field and keeps the last one, so their order matters, but the canonical form does
// not preserve it. As a side effect, checkCaseCollisions reorders members.
func (j *jsonCanonicalizer) checkCaseCollisions(members []objectMember) error {
	byName := func(a, b objectMember) int {
		return compareFolded(j.names[a.nameStart:a.nameEnd], j.names[b.nameStart:b.nameEnd])
	}
	slices.SortFunc(members, byName)
	for i, m := range members[1:] {
		if byName(members[i], m) == 0 && (!members[i].dropped || !m.dropped) {
			return j.errorAt(max(members[i].bodyOffset, m.bodyOffset), reasonCaseCollision)
		}
	}
	return nil
}

// compareFolded compares a and b case-insensitively. It returns 0 if and only if bytes.EqualFold(a, b) is true.
func compareFolded(a, b []byte) int {
	for len(a) > 0 && len(b) > 0 {
		x, n := utf8.DecodeRune(a)
		y, m := utf8.DecodeRune(b)
		if x != y {
			if c := cmp.Compare(foldCase(x), foldCase(y)); c != 0 {
				return c
			}
		}
		a, b = a[n:], b[m:]
	}
	return len(a) - len(b)
}

// foldCase returns the smallest rune that equals r, ignoring case.
func foldCase(r rune) rune {
	for {
		next := unicode.SimpleFold(r)
		if next <= r {
			return next
		}
		r = next
	}
}

// scratchBuffers holds buffers that are reused between digest computations. Their size is fixed so that hashing a large
// body does not leave a large buffer in the pool.
type scratchBuffers struct {
	hash    hash.Hash
	header  [256]byte
	buf     [1024]byte
	members [16]objectMember
}

func (c *compiledConfig) getScratch() *scratchBuffers {
	if s, ok := c.scratchPool.Get().(*scratchBuffers); ok {
		return s
	}
	return &scratchBuffers{hash: c.newHash()}
}

// putScratch clears the buffers and returns them to the pool.
func (c *compiledConfig) putScratch(s *scratchBuffers) {
	clear(s.header[:])
	clear(s.buf[:])
	s.hash.Reset()
	c.scratchPool.Put(s)
}

// alloc returns n uninitialized bytes.
func (s *scratchBuffers) alloc(n int) []byte {
	if n > len(s.buf) {
		return make([]byte, n)
	}
	return s.buf[:n]
}
