package digester

import (
	"bytes"
	"cmp"
	"hash"
	"slices"
	"strconv"
	"unicode"
	"unicode/utf8"
)

// A parser writes the canonical form of one body in a single pass. It builds no tree, so it needs only a small
// multiple of the body's size.
//
// It appends each value to out as it reads it. It takes a value back if that is to be left out, and sorts an object's
// members when the object ends. names and members are stacks: an object pops its own entries at its end.
type parser struct {
	body  []byte
	at    int
	depth int

	out     []byte   // canonical text so far
	names   []byte   // decoded names of all objects that are still open
	members []member // members of all objects that are still open
	spare   []byte   // for putting members in order

	ignoring int // how many of the open values are left out of the digest

	values int    // scalars and empty containers that were kept
	chosen []byte // what Select picked
	found  bool
}

type member struct {
	at               int // in body, for errors
	nameFrom, nameTo int // in names
	from, to         int // in out; equal if the member was left out
	dropped          bool
}

// canonical returns the body's canonical form. The result may share memory with s.
func canonical(body []byte, r *rules, s *scratch) ([]byte, error) {
	most := len(body) + len(body)/8
	space := s.room(most + min(most, 256)) // enough for the names in most bodies
	p := &parser{body: body, out: space[:0:most], names: space[most:most], members: s.members[:0]}
	if bytes.HasPrefix(body, []byte("\xef\xbb\xbf")) {
		return nil, p.fail(0, reasonBOM)
	}
	root := place{onPath: true, selected: r.selected}
	if r.volatile != nil {
		root.volatile = []*node{r.volatile}
	}
	p.space()
	if err := p.value(root); err != nil {
		return nil, err
	}
	p.space()
	if p.at < len(body) {
		return nil, p.fail(p.at, reasonTrailing)
	}
	if !p.found {
		return nil, p.fail(-1, reasonNoSelect)
	}
	return p.chosen, nil
}

func (p *parser) fail(at int, reason string) error {
	if at >= len(p.body) {
		reason = reasonEnd
	}
	return &Error{Offset: at, Reason: reason}
}

// peek returns the next byte, or 0 at the end. Callers need not tell the end from a NUL byte, which is illegal.
func (p *parser) peek() byte {
	if p.at < len(p.body) {
		return p.body[p.at]
	}
	return 0
}

func (p *parser) space() {
	for p.at < len(p.body) {
		switch p.body[p.at] {
		case ' ', '\t', '\n', '\r':
			p.at++
		default:
			return
		}
	}
}

func (p *parser) value(here place) error {
	start, values := len(p.out), p.values
	if err := p.anyValue(here); err != nil {
		return err
	}
	if !here.onPath || len(here.selected) > 0 {
		return nil
	}
	if p.values == values { // every part has one unless it was left out
		return p.fail(-1, reasonNothing)
	}
	// Copy the selection, because the enclosing objects will reorder their members.
	p.chosen = p.out[start:]
	p.found = true
	if start > 0 {
		p.chosen = bytes.Clone(p.chosen)
	}
	return nil
}

func (p *parser) anyValue(here place) error {
	switch c := p.peek(); {
	case c == '{':
		return p.nested(here, '}', p.object)
	case c == '[':
		return p.nested(here, ']', p.array)
	case c == '"':
		p.values++
		return p.text()
	case c == '-' || '0' <= c && c <= '9':
		p.values++
		return p.number()
	}
	for _, literal := range [...]string{"true", "false", "null"} {
		if bytes.HasPrefix(p.body[p.at:], []byte(literal)) {
			p.values++
			p.at += len(literal)
			p.out = append(p.out, literal...)
			return nil
		}
	}
	return p.fail(p.at, reasonValue)
}

func (p *parser) nested(here place, end byte, inner func(place) error) error {
	p.depth++
	if p.depth > maxDepth {
		return p.fail(p.at, reasonDepth)
	}
	p.out = append(p.out, p.body[p.at])
	p.at++
	p.space()
	if p.peek() == end {
		p.values++
	} else if err := inner(here); err != nil {
		return err
	}
	p.at++
	p.out = append(p.out, end)
	p.depth--
	return nil
}

func (p *parser) array(here place) error {
	first := len(p.out)
	for i := 0; ; i++ {
		var inner place
		var drop bool
		if !here.idle() {
			var index [20]byte
			inner, drop = here.enter(strconv.AppendInt(index[:0], int64(i), 10))
		}
		if err := p.item(here, inner, drop, p.comma(first)); err != nil {
			return err
		}
		p.space()
		switch p.peek() {
		case ']':
			return nil
		case ',':
			p.at++
			p.space()
		default:
			return p.fail(p.at, reasonArray)
		}
	}
}

// comma writes a separator if anything was kept since first. It returns the offset to rewind to if the next item is
// dropped.
func (p *parser) comma(first int) int {
	before := len(p.out)
	if before > first {
		p.out = append(p.out, ',')
	}
	return before
}

// item reads a member's value or an element. It parses dropped items too, because other readers would reject a
// malformed one.
func (p *parser) item(here, inner place, drop bool, before int) error {
	values, ignoring := p.values, p.ignoring
	if drop || len(here.selected) > 0 && !inner.onPath {
		p.ignoring++
	}
	if err := p.value(inner); err != nil {
		return err
	}
	p.ignoring = ignoring
	if drop {
		p.out, p.values = p.out[:before], values
	}
	return nil
}

func (p *parser) object(here place) error {
	first, members, names := len(p.out), len(p.members), len(p.names)
	for {
		if err := p.member(here, first); err != nil {
			return err
		}
		p.space()
		switch p.peek() {
		case '}':
			err := p.arrange(first, p.members[members:])
			if err == nil && p.ignoring == 0 {
				err = p.checkCase(p.members[members:])
			}
			p.members, p.names = p.members[:members], p.names[:names]
			return err
		case ',':
			p.at++
			p.space()
		default:
			return p.fail(p.at, reasonObject)
		}
	}
}

func (p *parser) member(here place, first int) error {
	m := member{at: p.at, nameFrom: len(p.names)}
	if p.peek() != '"' {
		return p.fail(p.at, reasonName)
	}
	if err := p.decode(); err != nil {
		return err
	}
	m.nameTo = len(p.names)
	p.space()
	if p.peek() != ':' {
		return p.fail(p.at, reasonColon)
	}
	p.at++
	p.space()
	name := p.names[m.nameFrom:m.nameTo]
	inner, drop := here.enter(name)
	before := p.comma(first)
	from := len(p.out)
	p.out = append(quote(p.out, name), ':')
	if err := p.item(here, inner, drop, before); err != nil {
		return err
	}
	m.to = len(p.out)
	m.dropped = drop
	m.from = min(from, m.to)
	p.members = append(p.members, m)
	return nil
}

// arrange sorts the members in out[first:]. It rejects duplicate names, even among dropped members.
func (p *parser) arrange(first int, members []member) error {
	name := func(m member) []byte { return p.names[m.nameFrom:m.nameTo] }
	byName := func(a, b member) int {
		if c := bytes.Compare(name(a), name(b)); c != 0 {
			return c
		}
		return a.at - b.at
	}
	sorted := slices.IsSortedFunc(members, byName)
	if !sorted {
		slices.SortFunc(members, byName)
	}
	for i := range members[1:] {
		if bytes.Equal(name(members[i]), name(members[i+1])) {
			return p.fail(members[i+1].at, reasonDuplicate)
		}
	}
	if sorted {
		return nil
	}
	p.spare = append(p.spare[:0], p.out[first:]...)
	p.out = p.out[:first]
	for _, m := range members {
		if m.from == m.to {
			continue
		}
		if len(p.out) > first {
			p.out = append(p.out, ',')
		}
		p.out = append(p.out, p.spare[m.from-first:m.to-first]...)
	}
	return nil
}

// checkCase refuses names that differ only in case. encoding/json decodes them into one field and keeps the last,
// while the canonical form ignores their order. Names that are both left out don't matter.
// checkCase reorders members.
func (p *parser) checkCase(members []member) error {
	byName := func(a, b member) int {
		return compareFolded(p.names[a.nameFrom:a.nameTo], p.names[b.nameFrom:b.nameTo])
	}
	slices.SortFunc(members, byName)
	for i, m := range members[1:] {
		if byName(members[i], m) == 0 && (!members[i].dropped || !m.dropped) {
			return p.fail(max(members[i].at, m.at), reasonCase)
		}
	}
	return nil
}

// compareFolded orders names, treating two as equal exactly if bytes.EqualFold does.
func compareFolded(a, b []byte) int {
	for len(a) > 0 && len(b) > 0 {
		x, n := utf8.DecodeRune(a)
		y, m := utf8.DecodeRune(b)
		if x != y {
			if c := cmp.Compare(fold(x), fold(y)); c != 0 {
				return c
			}
		}
		a, b = a[n:], b[m:]
	}
	return len(a) - len(b)
}

// fold returns the smallest rune that equals r, ignoring case.
func fold(r rune) rune {
	for {
		next := unicode.SimpleFold(r)
		if next <= r {
			return next
		}
		r = next
	}
}

// scratch holds buffers that digests reuse. They have a fixed size, so a large body leaves no large buffer behind.
type scratch struct {
	hash    hash.Hash
	head    [256]byte
	space   [1024]byte
	members [16]member
}

func (r *rules) scratch() *scratch {
	if s, ok := r.spare.Get().(*scratch); ok {
		return s
	}
	return &scratch{hash: r.newHash()}
}

// putBack clears the buffers and returns them to the pool.
func (r *rules) putBack(s *scratch) {
	clear(s.head[:])
	clear(s.space[:])
	s.hash.Reset()
	r.spare.Put(s)
}

// room returns n uninitialised bytes.
func (s *scratch) room(n int) []byte {
	if n > len(s.space) {
		return make([]byte, n)
	}
	return s.space[:n]
}
