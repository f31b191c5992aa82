// Package csvtable reads named columns from CSV as banks and spreadsheets write it.
//
// It never skips a row that it cannot read, because a skipped row may be a payment.
package csvtable

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	// ByteOrderMark is what a spreadsheet puts before the first line of a file in UTF-8.
	ByteOrderMark = "\uFEFF"

	separators     = ",;\t|"
	maxHeaderBytes = 64 << 10 // The header must end within so many bytes.
	maxLineErrors  = 20
)

// ErrNoHeader means that no line near the start has all the columns.
var ErrNoHeader = errors.New("no header")

// Read calls row for each row below the header, with its line number and the cells of the named columns.
// The cells have no space around them. The slice is valid only during the call.
//
// The header is the first line that has all the columns, in any case and order. It also shows the separator: a comma,
// a semicolon, a tab or a bar. Lines above it are a title. A later header starts another export that was appended.
// The text may be in UTF-16, if it begins with a byte order mark.
//
// Read goes on after a malformed row, or an error of row. Its own error then lists those lines by their numbers.
func Read(r io.Reader, columns []string, row func(number int, cells []string) error) error {
	return ReadUntrimmed(r, columns, func(number int, cells []string) error { return row(number, trimCells(cells)) })
}

// ReadUntrimmed is [Read], but keeps the space at a cell's end, and inside its quotes.
func ReadUntrimmed(r io.Reader, columns []string, row func(number int, cells []string) error) error {
	t := &parser{columns: columns}
	cells := make([]string, len(columns))
	t.onRow = func(number int, record []string) error {
		if t.header == nil {
			return nil
		}
		if len(record) != len(t.header) { // An unquoted separator has shifted the cells, or the file was cut short.
			return t.columnCountError(record)
		}
		for i, at := range t.indexes {
			cells[i] = strings.Clone(record[at]) // A kept cell must not keep its whole row in memory.
		}
		return row(number, cells)
	}
	return t.readFile(normalizeEncodingAndNewlines(r))
}

// ReadWithTitlesAndFooters is [Read] for a download with titles and footers, whose caller can tell those from rows.
//
// row gets all cells of each line, and the header in lower case. The header is nil for a title. Below it, a line may
// have fewer cells than the header, but never more. A file that may end in the middle of a row is rejected.
// The rows of one export share their header's slice, and an appended export gets a new one.
func ReadWithTitlesAndFooters(r io.Reader, columns []string, row func(number int, header, cells []string) error) error {
	t := &parser{columns: columns}
	wholeRow := true
	t.onRow = func(number int, record []string) error {
		width := len(t.header)
		wholeRow = len(record) >= width
		if t.header != nil && wholeRow {
			if !isEmptyRow(record[width:]) {
				return t.columnCountError(record)
			}
			record = record[:width]
		}
		return row(number, t.header, trimCells(record))
	}
	text := normalizeEncodingAndNewlines(r)
	if err := t.readFile(text); err != nil {
		return err
	}
	if text.lastByte == '\n' || text.lastByte == '"' && wholeRow {
		return nil
	}
	return errors.New("its last line has no line break, so it may be cut short; download it again. " +
		"If this provider's complete files end like that, append a line break")
}

func trimCells(cells []string) []string {
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	return cells
}

func isEmptyRow(cells []string) bool {
	return !slices.ContainsFunc(cells, func(cell string) bool { return strings.TrimSpace(cell) != "" })
}

func (p *parser) columnCountError(record []string) error {
	return fmt.Errorf("the row has %d cells, but the header has %d", len(record), len(p.header))
}

func (p *parser) readFile(text io.Reader) error {
	in := bufio.NewReaderSize(text, maxHeaderBytes)
	start, err := in.Peek(maxHeaderBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if err := CheckEncoding(start); err != nil {
		return err
	}
	header, err := findHeader(string(start), p.columns)
	if err != nil {
		return err
	}
	p.separator = string(header.separator)
	for line := range strings.Lines(string(start[:header.offset])) {
		p.titleLines++
		cells := strings.Split(strings.ReplaceAll(line, `"`, ""), p.separator) // A title need not be valid CSV.
		p.lineErrors.Add(p.titleLines, p.onRow(p.titleLines, cells))
	}
	if _, err := in.Discard(header.offset); err != nil {
		return err
	}
	return p.readRows(newReader(in, header.separator))
}

// CheckEncoding rejects text whose lines would be misread without any other error. start is its first bytes.
func CheckEncoding(start []byte) error {
	if bytes.IndexByte(start, 0) >= 0 {
		return errors.New("it is UTF-16, or no text at all; save it as CSV in UTF-8")
	}
	if bytes.IndexByte(start, '\n') < 0 && bytes.IndexByte(bytes.TrimSpace(start), '\r') >= 0 {
		return errors.New("its lines end in a bare carriage return; save it with Unix or Windows line ends")
	}
	return nil
}

func newReader(r io.Reader, separator rune) *csv.Reader {
	in := csv.NewReader(r)
	in.Comma = separator
	in.FieldsPerRecord = -1 // An appended export may have other columns.
	in.ReuseRecord = true
	in.TrimLeadingSpace = separator != '\t' // It would also swallow empty cells between tabs.
	return in
}

// A headerLocation says where the table begins.
type headerLocation struct {
	offset    int // in bytes
	separator rune
}

func findHeader(text string, columns []string) (headerLocation, error) {
	offset := 0
	for line := range strings.Lines(text) {
		for _, separator := range separators {
			cells, err := newReader(strings.NewReader(line), separator).Read()
			if err == nil && columnIndexes(cells, columns) != nil {
				return headerLocation{offset: offset, separator: separator}, nil
			}
		}
		offset += len(line)
	}
	first, _, _ := strings.Cut(text, "\n")
	err := fmt.Errorf("%w has the columns %q; the first line is %.200q", ErrNoHeader, columns, strings.TrimSpace(first))
	// Checking the text instead would miss some files, because a header in GBK can happen to be valid UTF-8.
	if slices.ContainsFunc(columns, DependsOnEncoding) {
		err = fmt.Errorf("%w; if the file is not in UTF-8, first %s", err, ConversionAdvice)
	}
	return headerLocation{}, err
}

// columnIndexes returns where each column is among the cells, or nil if they are no header.
func columnIndexes(cells, columns []string) (at []int) {
	for _, column := range columns {
		i := slices.IndexFunc(cells, func(cell string) bool { return matchesColumn(cell, column) })
		if i < 0 {
			return nil
		}
		at = append(at, i)
	}
	return at
}

func matchesColumn(cell, column string) bool {
	return strings.EqualFold(strings.TrimSpace(cell), column)
}

// A parser is one run of [Read].
type parser struct {
	columns    []string
	separator  string
	titleLines int
	onRow      func(number int, cells []string) error

	header  []string // the latest one, in lower case
	indexes []int    // the columns' positions in it

	lineErrors LineErrors
}

func (p *parser) readRows(in *csv.Reader) error {
	for {
		record, err := in.Read()
		if errors.Is(err, io.EOF) {
			return p.lineErrors.Err()
		}
		if malformed, ok := errors.AsType[*csv.ParseError](err); ok {
			p.lineErrors.Add(p.titleLines+malformed.StartLine, malformed.Err)
			continue
		}
		if err != nil {
			return err
		}
		number, _ := in.FieldPos(0)
		number += p.titleLines
		p.lineErrors.Add(number, p.handleRow(number, record))
	}
}

func (p *parser) handleRow(number int, record []string) error {
	if at := columnIndexes(record, p.columns); at != nil {
		p.indexes = at
		p.header = make([]string, len(record))
		for i, name := range trimCells(record) {
			p.header[i] = strings.ToLower(name)
		}
		return p.checkUniqueColumns(record)
	}
	if isEmptyRow(record) {
		return nil // A spreadsheet writes an empty row as separators alone.
	}
	if p.quoteSpansRows(record) {
		return errors.New("a stray quote joins it with the rows below")
	}
	return p.onRow(number, record)
}

// quoteSpansRows reports whether a quoted cell holds the rest of its own row,
// and ends in the same column of a later one.
// That happens if an export quotes nothing, and customers type quotes.
// If it ends in another column, the width is off.
func (p *parser) quoteSpansRows(record []string) bool {
	for column, cell := range record {
		first, rest, broken := strings.Cut(cell, "\n")
		if !broken {
			continue
		}
		last := rest[strings.LastIndexByte(rest, '\n')+1:]
		endsItsRow := strings.Count(first, p.separator) == len(p.header)-1-column
		shifted := len(record) != len(p.header) && strings.Contains(rest, p.separator)
		if shifted || endsItsRow && strings.Count(last, p.separator) == column {
			return true
		}
	}
	return false
}

func (p *parser) checkUniqueColumns(header []string) error {
	for i, column := range p.columns {
		if slices.ContainsFunc(header[p.indexes[i]+1:], func(cell string) bool { return matchesColumn(cell, column) }) {
			return fmt.Errorf("two columns have the name %q; rename one", column)
		}
	}
	return nil
}

// LineErrors collects the malformed lines of a file. The zero value is empty.
type LineErrors struct {
	firstErrors []error
	count       int
}

// Add records what is wrong with a line, unless err is nil.
func (e *LineErrors) Add(number int, err error) {
	if err == nil {
		return
	}
	e.count++
	if len(e.firstErrors) < maxLineErrors {
		e.firstErrors = append(e.firstErrors, fmt.Errorf("  line %d: %w", number, err))
	}
}

// Err returns an error that counts the malformed lines and lists the first ones, or nil.
func (e *LineErrors) Err() error {
	if e.count == 0 {
		return nil
	}
	return fmt.Errorf("correct or remove its malformed lines (%d in all):\n%w", e.count, errors.Join(e.firstErrors...))
}
