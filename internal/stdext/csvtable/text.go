package csvtable

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// ConversionAdvice says how to convert a file to UTF-8 without damaging it.
const ConversionAdvice = "convert it with a tool such as iconv (a spreadsheet would round long ids)"

// DependsOnEncoding reports whether text has non-ASCII characters, and so cannot match in a file that uses a legacy
// encoding such as GBK or Latin-1.
func DependsOnEncoding(text string) bool {
	return strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}

// normalizeEncodingAndNewlines returns text in UTF-8, whose lines end in a line feed and begin without a
// byte order mark.
func normalizeEncodingAndNewlines(r io.Reader) *chunkJoiningReader {
	in := bufio.NewReader(r)
	byteOrderMark, err := in.Peek(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return &chunkJoiningReader{err: err}
	}
	switch string(byteOrderMark) {
	case "\xff\xfe":
		in = bufio.NewReader(&chunkJoiningReader{next: utf16Decoder(in, binary.LittleEndian)})
	case "\xfe\xff":
		in = bufio.NewReader(&chunkJoiningReader{next: utf16Decoder(in, binary.BigEndian)})
	}
	return &chunkJoiningReader{next: func() ([]byte, error) { return readNormalizedLine(in) }}
}

// chunkJoiningReader joins what next returns. A piece may come together with an error, which ends the text.
type chunkJoiningReader struct {
	next     func() ([]byte, error)
	unread   []byte
	err      error
	lastByte byte // of the latest piece
}

// Read implements [io.Reader].
func (r *chunkJoiningReader) Read(to []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.unread, r.err = r.next()
	}
	r.lastByte = r.unread[len(r.unread)-1]
	n := copy(to, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// readNormalizedLine reads up to the next line feed. Python on Windows puts two carriage returns before it, and Excel
// for Macintosh ends each line with a carriage return alone.
func readNormalizedLine(in *bufio.Reader) ([]byte, error) {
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

// utf16Decoder returns a function that gives the next character in UTF-8.
func utf16Decoder(in io.Reader, order binary.ByteOrder) func() ([]byte, error) {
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
