package csvtable

import (
	"bufio"
	"bytes"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

// ConversionAdvice tells the user how to convert a file to UTF-8 without corrupting its data.
const ConversionAdvice = "convert it with a tool such as iconv (a spreadsheet would round long ids)"

var scientificNotationPattern = regexp.MustCompile(`^\d([.,]\d+)?[Ee]\+\d+$`)

// IsRounded reports whether id looks like a long number that a spreadsheet has rounded, such as 4.41E+15. The E may be
// in either case.
func IsRounded(id string) bool { return scientificNotationPattern.MatchString(id) }

// DependsOnEncoding reports whether text has non-ASCII characters, and so cannot match in a file that uses a legacy
// encoding such as GBK or Latin-1.
func DependsOnEncoding(text string) bool {
	return strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}

// ReadAllLines returns the whole text of r with the lines that [Read] would see, for a file that need not be CSV.
func ReadAllLines(r io.Reader) ([]byte, error) { return io.ReadAll(normalizeLines(r)) }

// normalizeLines returns a reader that converts line endings to LF, and strips byte order marks from the start of
// lines.
func normalizeLines(r io.Reader) *chunkJoiningReader {
	in := bufio.NewReader(r)
	return &chunkJoiningReader{next: func() ([]byte, error) { return readNormalizedLine(in) }}
}

// chunkJoiningReader concatenates the chunks returned by next until next returns an error. A chunk that accompanies the
// error is still delivered.
type chunkJoiningReader struct {
	next     func() ([]byte, error)
	unread   []byte
	err      error
	lastByte byte // last byte of the most recent chunk
}

// Read implements [io.Reader].
func (r *chunkJoiningReader) Read(p []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.unread, r.err = r.next()
	}
	r.lastByte = r.unread[len(r.unread)-1]
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// readNormalizedLine reads through the next LF and converts all line endings to LF. Besides CRLF, it handles "\r\r\n",
// written by Python on Windows, and a bare CR, written by Excel for Macintosh.
func readNormalizedLine(in *bufio.Reader) ([]byte, error) {
	line, err := in.ReadBytes('\n')
	line = bytes.TrimPrefix(line, []byte(ByteOrderMark)) // Each appended export may start with its own BOM.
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
