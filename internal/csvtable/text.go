package csvtable

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// plainText returns text in UTF-8, whose lines end in a line feed and begin without a byte order mark.
func plainText(r io.Reader) *pieces {
	in := bufio.NewReader(r)
	mark, err := in.Peek(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return &pieces{err: err}
	}
	switch string(mark) {
	case "\xff\xfe":
		in = bufio.NewReader(&pieces{next: fromUTF16(in, binary.LittleEndian)})
	case "\xfe\xff":
		in = bufio.NewReader(&pieces{next: fromUTF16(in, binary.BigEndian)})
	}
	return &pieces{next: func() ([]byte, error) { return plainLine(in) }}
}

// pieces joins what next returns. A piece may come together with an error, which ends the text.
type pieces struct {
	next func() ([]byte, error)
	left []byte
	err  error
	last byte // of the latest piece
}

// Read implements [io.Reader].
func (p *pieces) Read(to []byte) (int, error) {
	for len(p.left) == 0 {
		if p.err != nil {
			return 0, p.err
		}
		p.left, p.err = p.next()
	}
	p.last = p.left[len(p.left)-1]
	n := copy(to, p.left)
	p.left = p.left[n:]
	return n, nil
}

// plainLine reads up to the next line feed. Python on Windows puts two carriage returns before it, and Excel for
// Macintosh ends each line with a carriage return alone.
func plainLine(in *bufio.Reader) ([]byte, error) {
	line, err := in.ReadBytes('\n')
	line = bytes.TrimPrefix(line, []byte(ByteOrderMark)) // An appended export brings its own.
	if err == nil {
		line = append(bytes.TrimRight(line, "\r\n"), '\n')
	}
	for i, b := range line {
		if b == '\r' {
			line[i] = '\n'
		}
	}
	return line, err
}

// fromUTF16 returns a function that gives the next character in UTF-8.
func fromUTF16(in io.Reader, order binary.ByteOrder) func() ([]byte, error) {
	var raw [2]byte
	var encoded []byte
	unit := func() (rune, error) {
		_, err := io.ReadFull(in, raw[:])
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = errors.New("it ends in the middle of a character; get the whole file")
		}
		return rune(order.Uint16(raw[:])), err
	}
	return func() ([]byte, error) {
		r, err := unit()
		if err == nil && utf16.IsSurrogate(r) {
			var second rune
			second, err = unit()
			r = utf16.DecodeRune(r, second)
		}
		if err != nil {
			return nil, err
		}
		encoded = utf8.AppendRune(encoded[:0], r)
		return encoded, nil
	}
}
