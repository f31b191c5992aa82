// Package csvtable reads named columns from CSV files exported by banks and spreadsheets.
//
// It never silently skips an unreadable row, because that row could be a payment.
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
	// ByteOrderMark is the Unicode BOM, which spreadsheets write at the start of a UTF-8 file.
	ByteOrderMark = "\uFEFF"

	separators     = ",;\t|"
	maxHeaderBytes = 64 << 10 // The header must end within this many bytes of the start of the file.
	maxLineErrors  = 20
)

// ErrNoHeader means that no line near the start of the file contains all the requested column names.
var ErrNoHeader = errors.New("no header")

// ErrTooLarge stops the reading at once if a callback's error wraps it.
var ErrTooLarge = errors.New("the file is too large")

// Read calls row for each row below the header, passing the line number and the cells of the named columns with
// surrounding whitespace removed. The slice is valid only during the call.
//
// The header is the first line that contains all the column names, in any order and as compared by [Fold]. The
// separator (comma, semicolon, tab or pipe) is detected from that line. Lines above the header are treated as a title,
// and a later header marks the start of an appended export. The formula ="123" is read as 123. The caller must convert
// UTF-16 input to UTF-8.
//
// If a row is malformed or the callback fails, Read continues and then returns an error that lists the affected line
// numbers.
func Read(r io.Reader, columns []string, row func(number int, cells []string) error) error {
	return ReadUntrimmed(r, columns, func(number int, cells []string) error { return row(number, trimCells(cells)) })
}

// ReadUntrimmed is like [Read] but preserves a cell's trailing whitespace and any whitespace inside quotes.
func ReadUntrimmed(r io.Reader, columns []string, row func(number int, cells []string) error) error {
	p := &parser{columns: columns}
	cells := make([]string, len(columns))
	p.onRow = func(number int, record []string) error {
		if p.header == nil {
			return nil
		}
		if len(record) != len(p.header) { // An unquoted separator shifted the cells, or the file is truncated.
			return p.columnCountError(record)
		}
		for i, index := range p.indexes {
			cells[i] = strings.Clone(record[index]) // Otherwise, retaining one cell would pin the whole row in memory.
		}
		return row(number, cells)
	}
	return p.readFile(normalizeLines(r))
}

// ReadWithTitlesAndFooters is like [Read] but also passes title and footer lines to the callback, which must
// distinguish them from data rows.
//
// The callback receives all cells of each line along with the folded header, which is nil for title lines. A line
// below the header may have fewer cells than the header, but never more. Rows from the same export share one header
// slice, and each appended export gets a new one. A file that may have been truncated mid-row is rejected.
// If the file has another well-known format, the error names it and does not match [ErrNoHeader].
func ReadWithTitlesAndFooters(r io.Reader, columns []string, row func(number int, header, cells []string) error) error {
	p := &parser{columns: columns, namesOtherFormats: true}
	wholeRow := true
	p.onRow = func(number int, record []string) error {
		width := len(p.header)
		wholeRow = len(record) >= width
		if p.header != nil && wholeRow {
			if !isEmptyRow(record[width:]) {
				return p.columnCountError(record)
			}
			record = record[:width]
		}
		return row(number, p.header, trimCells(record))
	}
	text := normalizeLines(r)
	if err := p.readFile(text); err != nil {
		return err
	}
	if text.lastByte == '\n' || text.lastByte == '"' && wholeRow {
		return nil
	}
	return errors.New("the last line has no line break, so the file may be cut short; download it again. " +
		"If this provider's files normally end without a line break, append one")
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
		return p.explainUnreadable(start, err)
	}
	header, err := findHeader(string(start), p.columns)
	if err != nil {
		return p.explainUnreadable(start, err)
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
	quotes := &quoteScanner{separator: p.separator[0], lines: p.titleLines}
	rows := &chunkJoiningReader{next: func() ([]byte, error) { return quotes.readLine(in) }}
	return p.readRows(newReader(rows, header.separator))
}

// CheckEncoding inspects the first bytes of a file and rejects an encoding that would be silently misread.
func CheckEncoding(start []byte) error {
	if bytes.IndexByte(start, 0) >= 0 {
		return errors.New("the file is UTF-16 or is not a text file; save it as CSV in UTF-8")
	}
	return nil
}

func newReader(r io.Reader, separator rune) *csv.Reader {
	in := csv.NewReader(r)
	in.Comma = separator
	in.FieldsPerRecord = -1 // An appended export may have a different number of columns.
	in.ReuseRecord = true
	in.TrimLeadingSpace = separator != '\t' // In tab-separated files, trimming would swallow empty cells.
	return in
}

// A headerLocation holds the position of the header line and the separator it uses.
type headerLocation struct {
	offset    int // in bytes
	separator rune
}

func findHeader(text string, columns []string) (headerLocation, error) {
	offset := 0
	for line := range strings.Lines(text) {
		for _, separator := range separators {
			quotes := quoteScanner{separator: string(separator)[0]}
			cells, err := newReader(bytes.NewReader(quotes.unwrapFormulas([]byte(line))), separator).Read()
			if err == nil && columnIndexes(cells, columns) != nil {
				return headerLocation{offset: offset, separator: separator}, nil
			}
		}
		offset += len(line)
	}
	err := describeMissingHeader(text, columns)
	// Base the encoding hint on the column names. Checking the file for invalid UTF-8 would miss some cases, because a
	// GBK header can happen to be valid UTF-8.
	if slices.ContainsFunc(columns, DependsOnEncoding) {
		err = fmt.Errorf("%w; if the file is not in UTF-8, first %s", err, ConversionAdvice)
	}
	return headerLocation{}, err
}

// columnIndexes returns the index of each column name in cells, or nil if any is missing, meaning that the row is not a
// header.
func columnIndexes(cells, columns []string) (indexes []int) {
	for _, column := range columns {
		i := columnIndex(cells, column)
		if i < 0 {
			return nil
		}
		indexes = append(indexes, i)
	}
	return indexes
}

func columnIndex(cells []string, column string) int {
	column = Fold(column)
	return slices.IndexFunc(cells, func(cell string) bool { return Fold(cell) == column })
}

// A parser holds the state of a single call to [Read].
type parser struct {
	columns    []string
	separator  string
	titleLines int
	onRow      func(number int, cells []string) error

	namesOtherFormats bool // See explainUnreadable.

	header  []string // most recent header, folded
	indexes []int    // index of each requested column in header

	lineErrors LineErrors
}

func (p *parser) readRows(in *csv.Reader) error {
	for {
		record, err := in.Read()
		if errors.Is(err, io.EOF) {
			return p.lineErrors.Err()
		}
		if parseErr, ok := errors.AsType[*csv.ParseError](err); ok {
			p.lineErrors.Add(p.titleLines+parseErr.StartLine, parseErr.Err)
			continue
		}
		if err != nil {
			return err
		}
		number, _ := in.FieldPos(0)
		number += p.titleLines
		err = p.handleRow(number, record)
		if errors.Is(err, ErrTooLarge) {
			return err
		}
		p.lineErrors.Add(number, err)
	}
}

func (p *parser) handleRow(number int, record []string) error {
	if indexes := columnIndexes(record, p.columns); indexes != nil {
		p.indexes = indexes
		p.header = make([]string, len(record))
		for i, name := range record {
			p.header[i] = Fold(name)
		}
		return p.checkUniqueColumns(record)
	}
	if isEmptyRow(record) {
		return nil // Spreadsheets export an empty row as a line containing only separators.
	}
	if p.quoteSpansRows(record) {
		return errors.New("a stray quote merges this row with the rows below")
	}
	return p.onRow(number, record)
}

// quoteSpansRows reports whether stray quotes appear to have merged several rows into one record. This happens when an
// export does not quote its fields and customers type quotation marks. If the closing quote is in a different column
// than the opening one, the record has the wrong number of cells. If it is in the same column, the merge is detected by
// counting the separators inside the quoted cell.
func (p *parser) quoteSpansRows(record []string) bool {
	for column, cell := range record {
		first, rest, multiline := strings.Cut(cell, "\n")
		if !multiline {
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
		if columnIndex(header[p.indexes[i]+1:], column) >= 0 {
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

// Add records err for the given line number. It does nothing if err is nil.
func (e *LineErrors) Add(number int, err error) {
	if err == nil {
		return
	}
	e.count++
	if len(e.firstErrors) < maxLineErrors {
		e.firstErrors = append(e.firstErrors, fmt.Errorf("  line %d: %w", number, err))
	}
}

// Err returns an error that reports the number of malformed lines and lists the first few, or nil if there are none.
func (e *LineErrors) Err() error {
	if e.count == 0 {
		return nil
	}
	return fmt.Errorf("correct or remove the malformed lines (%d in all):\n%w", e.count, errors.Join(e.firstErrors...))
}
