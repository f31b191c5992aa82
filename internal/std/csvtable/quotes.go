package csvtable

import (
	"bufio"
	"bytes"
	"fmt"
)

// maxQuotedBytes limits a row that spans lines. Without it, one unclosed quote would load the rest of the file into a
// single cell.
const maxQuotedBytes = 1 << 20

// A quoteScanner follows the quotes in CSV text, to do two things that encoding/csv cannot. It limits the size of a
// quoted cell, and it turns the formula ="123" into the cell "123". Exports write ids that way, although it is not
// valid CSV, so that a spreadsheet doesn't round them. csv.Reader.LazyQuotes would accept stray quotes too.
type quoteScanner struct {
	separator byte
	lines     int  // lines read so far
	quoted    bool // The last line ended inside quotes.

	rowLine, rowBytes int // the first line and the size of the current row
}

func (q *quoteScanner) readLine(in *bufio.Reader) ([]byte, error) {
	line, err := in.ReadBytes('\n')
	q.lines++
	if !q.quoted {
		q.rowLine, q.rowBytes = q.lines, 0
	}
	q.rowBytes += len(line)
	line = q.unwrapFormulas(line)
	if q.quoted && q.rowBytes > maxQuotedBytes {
		return nil, fmt.Errorf("line %d: a quoted cell is longer than the limit of %d MiB; check for a stray quote",
			q.rowLine, maxQuotedBytes>>20)
	}
	return line, err
}

// unwrapFormulas removes the equals sign from each formula in line. It overwrites line.
func (q *quoteScanner) unwrapFormulas(line []byte) []byte {
	if bytes.IndexByte(line, '"') < 0 {
		return line
	}
	out := line[:0]
	atCellStart, afterQuote := !q.quoted, false
	for i, b := range line {
		if atCellStart && bytes.HasPrefix(line[i:], []byte(`="`)) {
			continue
		}
		if b == '"' && (q.quoted || atCellStart || afterQuote) { // A doubled quote closes and reopens the cell.
			q.quoted = !q.quoted
		}
		atCellStart = !q.quoted && (b == q.separator || atCellStart && (b == ' ' || b == '\t'))
		afterQuote = b == '"'
		out = append(out, b)
	}
	return out
}
