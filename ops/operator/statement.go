package operator

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unique"

	"github.com/claimonce/claimonce/internal/csvtable"
)

// A Status says what a line of a statement means.
type Status uint8

// If the cells of a line have different statuses, the last of these wins.
const (
	LinePaid     Status = iota // The money has moved, or still may.
	LineIgnored                // The line says nothing about the payment. A fee is such a line.
	LineDeclined               // The request with this line's id has failed. A retry may have been paid.
	lineUnknown                // Nobody has classified one of its cells.
	LineReturned               // The line takes a payment back, whatever its own id is.
	lineText                   // The line is a title or a footer.
)

// A Line is one row of a provider's statement.
type Line struct {
	File   string `json:"file,omitempty"`
	Number int    `json:"number"` // of the line in its file

	// Reference holds the step's key that the provider got. The key may be in upper case, lack its hyphens, be
	// wrapped, stand among other words, or be cut off after 16 digits.
	Reference string `json:"reference,omitempty"`
	// ID is the provider's id, which the step has returned. Lines of one step with the same ID are one booking, if they
	// differ in their export or their status. An ID that only repeats the key counts as none.
	ID string `json:"id,omitempty"`
	// Status is set by [ReadStatement]. If you build lines yourself, include the declined and returned ones.
	Status Status `json:"-"`

	// A statement may have a million lines, so these are small.
	idDigest [3]byte // of its other ids
	digest   uint32  // of its cells, to tell a repeated row from a new one
	shared   unique.Handle[lineForm]
	text     *string // the whole row, but of a payment with a key only the cells with keys
}

// A lineForm is what many lines have in common. It is zero for a line that the caller has built.
type lineForm struct {
	statusCells  string // the cells that gave it its status, each as column=value on a line
	export       int    // counts the headers of its file, because exports may be appended
	otherIDs     int    // how many of its other columns of ids are filled
	hasReference bool   // Its file has a column for keys.
	timed        bool   // It has no id, but a time of day, so an equal row is the same booking.
}

func (l Line) form() lineForm {
	if l.shared == (unique.Handle[lineForm]{}) {
		return lineForm{}
	}
	return l.shared.Value()
}

func (l Line) place() string {
	return fmt.Sprintf("line %d of %s", l.Number, cmp.Or(l.File, "the statement"))
}

// Columns name the columns of a statement, in any case. One of Reference and ID may be empty.
type Columns struct {
	Reference, ID string

	// Statuses say what the statement's cells mean, as in {"status=pending": LinePaid}, in any case.
	// The values "negative" and "positive" match an amount. With LinePaid, "*" matches all other values of a column.
	// Neither "*" nor LineIgnored can cover a status that names a failure, such as "reverted".
	//
	// A line that names a step's key or id needs a status for each column named here, and for each column with a
	// name such as "status", "type" or "amount". Otherwise the comparison returns [ErrInconclusive] with the values.
	Statuses map[string]Status
}

const anyValue = "*"

var (
	// These match the usual names of the columns that show a decline or a return, so that nobody can forget them.
	statusColumn = regexp.MustCompile(`^((transaction(al)?|payment|payout|refund|transfer|record|row|action)[ _]?)?` +
		`(status|state|result|type|event code|debit or credit|direction|reporting_category)$`)
	amountColumn = regexp.MustCompile(`^(amount|debit|gross( in .*|[ _]amount)?|` +
		`(refunded|reversed)[ _]amount|amount[ _](refunded|reversed))$`)
	failureWord = regexp.MustCompile(`void|rever[st]|return|chargeback|cancel|declin|denied|fail|reject|refus`)

	idColumn  = regexp.MustCompile(`(^|[ _])(id|reference)$`)
	timeOfDay = regexp.MustCompile(`\d:\d\d:\d\d`)

	// roundedID matches a long number after a spreadsheet has saved it. Two bookings would then seem to be one.
	roundedID = regexp.MustCompile(`^\d([.,]\d+)?[Ee]\+\d+$`)
)

// ReadStatement reads a statement in CSV. file names it in lines and errors. It returns titles and footers as lines
// too, because only the records can show that a line is of no concern. So pass on all lines.
// Give each export its own name.
//
// The header is the first line that has all the columns. It shows the separator: a comma, a semicolon, a tab or a bar.
// If a row is malformed, or the file seems to be cut short, ReadStatement returns only an error.
func ReadStatement(file string, r io.Reader, c Columns) ([]Line, error) {
	s, err := newStatementReader(file, c)
	if err != nil {
		return nil, err
	}
	err = csvtable.ReadReport(r, s.required, s.add)
	if err == nil && len(s.footersDue) > 0 {
		err = fmt.Errorf("it lacks its footer %s, so it was cut short; download it again", s.footersDue[0])
	}
	if err != nil {
		return nil, fmt.Errorf("the statement %s: %w", file, err)
	}
	return slices.Concat(s.chunks...), nil
}

// A statementReader is one run of [ReadStatement]. All names and values in it are in lower case.
type statementReader struct {
	file, reference, id string
	statuses            map[string]map[string]Status // by column and value
	required            []string                     // the columns that the caller has named

	header     []string
	classified []bool // for each column of the header: its cells need a status
	holdsID    []bool // for each column of the header
	exports    int
	minWidth   int // A shorter row lacks a cell that is read.

	chunks     [][]Line // One growing slice would leave several times its size as garbage.
	firstCell  string   // of the latest row that was as wide as its header
	footersDue []string // the first cells of the footers that the titles have announced
}

func newStatementReader(file string, c Columns) (*statementReader, error) {
	if c.Reference == "" && c.ID == "" {
		return nil, errors.New("operator: name the statement's column of references, or that of ids")
	}
	s := &statementReader{
		file: file, reference: strings.ToLower(c.Reference), id: strings.ToLower(c.ID),
		statuses: map[string]map[string]Status{},
	}
	for cell, status := range c.Statuses {
		column, value, ok := strings.Cut(strings.ToLower(cell), "=")
		_, repeated := s.statuses[column][value]
		switch {
		case !ok || column == "" || repeated:
			return nil, fmt.Errorf("operator: %q must be a column and a value, as in status=paid, and occur once", cell)
		case value == anyValue && (status != LinePaid || strings.HasSuffix(column, "status")):
			return nil, fmt.Errorf("operator: %q could hide a failed or a second payment; name each value", cell)
		case status == LineIgnored && namesFailure(column, value):
			return nil, fmt.Errorf("operator: ignoring %q could hide a failure; call it declined or returned", cell)
		case s.statuses[column] == nil:
			s.statuses[column] = map[string]Status{}
		}
		s.statuses[column][value] = status
	}
	s.required = append(slices.Sorted(maps.Keys(s.statuses)), s.reference, s.id)
	s.required = slices.DeleteFunc(s.required, func(name string) bool { return name == "" })
	return s, nil
}

// namesFailure is false of the fee for a failure.
func namesFailure(column, value string) bool {
	return failureWord.MatchString(value) && !strings.Contains(value, "fee") &&
		(statusColumn.MatchString(column) || isOutcome(column))
}

// isOutcome tells a column that says how a line has ended from one that says what kind of line it is.
func isOutcome(column string) bool {
	return strings.HasSuffix(column, "status") || column == "state" || column == "result"
}

func (s *statementReader) useHeader(header []string) {
	s.header = header
	s.exports++
	s.classified = make([]bool, len(header))
	s.holdsID = make([]bool, len(header))
	// Beside a usual column, one such as "address status" is about something else.
	hasStatus := slices.ContainsFunc(header, statusColumn.MatchString) || slices.ContainsFunc(s.required, isOutcome)
	for i, name := range header {
		usual := statusColumn.MatchString(name) || amountColumn.MatchString(name) || !hasStatus && isOutcome(name)
		s.holdsID[i] = idColumn.MatchString(name)
		s.classified[i] = s.statuses[name] != nil || usual
		if s.classified[i] || slices.Contains(s.required, name) {
			s.minWidth = i + 1
		}
	}
}

func (s *statementReader) add(number int, header, cells []string) error {
	if header != nil && (s.header == nil || &header[0] != &s.header[0]) {
		s.useHeader(header)
	}
	if i := slices.Index(s.footersDue, cells[0]); i >= 0 {
		s.footersDue = slices.Delete(s.footersDue, i, i+1)
	}
	if len(cells) == len(header) {
		s.firstCell = cells[0]
	} else if s.lacksCells(cells) {
		return s.addText(number, cells)
	}
	line := Line{File: s.file, Number: number, Reference: s.cell(cells, s.reference), ID: s.cell(cells, s.id)}
	s.classify(&line, cells)
	if line.Status != LineIgnored && roundedID.MatchString(line.ID) {
		return errors.New("a spreadsheet has rounded its id; use the provider's own file")
	}
	line.text = searchableText(line, cells)
	s.keep(line)
	return nil
}

func (s *statementReader) keep(line Line) {
	const chunkSize = 1024
	last := len(s.chunks) - 1
	if last < 0 || len(s.chunks[last]) == chunkSize {
		s.chunks = append(s.chunks, make([]Line, 0, chunkSize))
		last++
	}
	s.chunks[last] = append(s.chunks[last], line)
}

// searchableText keeps little of a payment with a key, because a million whole rows would not fit into memory.
func searchableText(line Line, cells []string) *string {
	if line.Status != LinePaid || !holdsKey(line.Reference) {
		return new(strings.Join(cells, cellSeparator))
	}
	for _, cell := range cells {
		if len(cell) < keyDigits || cell == line.Reference || cell == line.ID {
			continue
		}
		if keys, _ := keysIn(cell); len(keys) > 0 {
			line.text = new(line.searchText() + cellSeparator + cell)
		}
	}
	return line.text
}

// lacksCells is false of a short row that has all cells that are read. Some exports omit empty cells at the end.
func (s *statementReader) lacksCells(cells []string) bool {
	if s.header == nil || len(cells) < s.minWidth {
		return true
	}
	last := len(cells) - 1
	return s.header[last] == s.reference && !holdsKey(cells[last])
}

func (s *statementReader) cell(cells []string, column string) string {
	if column == "" {
		return ""
	}
	return strings.Clone(cells[slices.Index(s.header, column)]) // A kept cell must not keep its whole row in memory.
}

// addText accepts a title or a footer, unless it may be what is left of a payment's row.
func (s *statementReader) addText(number int, cells []string) error {
	text := strings.Join(cells, cellSeparator)
	switch {
	case s.header == nil && holdsKey(text):
		return errors.New("it is above the header, but holds what may be a step's key")
	case s.header != nil && (holdsKey(text) || alike(cells[0], s.firstCell)):
		return fmt.Errorf("it has %d cells, but the header has %d", len(cells), len(s.header))
	case cells[0] == "FH": // PayPal's file
		s.footersDue = append(s.footersDue, "FF")
	case cells[0] == "SH" && !slices.Contains(s.footersDue, "FF"): // Its section may go on in the next whole file.
		s.footersDue = append(s.footersDue, "SF")
	case strings.HasPrefix(text, "H"+cellSeparator+"P11K"): // Trustly's file
		s.footersDue = append(s.footersDue, "L")
	}
	s.keep(Line{File: s.file, Number: number, Status: lineText, text: &text})
	return nil
}

// alike is true of two dates, ids or row types from the same column, and false if one is a word such as "Total".
func alike(a, b string) bool {
	numbered := strings.ContainsAny(a, decimalDigits) && strings.ContainsAny(b, decimalDigits)
	return a != "" && a == b || numbered && len(a) == len(b)
}

func (s *statementReader) classify(line *Line, cells []string) {
	var byStatus [lineText]string
	form := lineForm{export: s.exports, hasReference: s.reference != ""}
	digest, idDigest := fnv.New32a(), fnv.New32a()
	mayHaveFailed, hasID := false, line.hasOwnID()
	for i, cell := range cells {
		column, value := s.header[i], cell
		if s.classified[i] {
			var status Status
			value, status = s.statusOf(column, cell)
			line.Status = max(line.Status, status)
			byStatus[status] += strconv.Quote(column+"="+value) + "\n"
			mayHaveFailed = mayHaveFailed || status == LineDeclined || status == LineReturned ||
				status == lineUnknown && cell != "" && (isOutcome(column) || namesFailure(column, value))
		}
		if cell == "" || value == anyValue || column == s.reference || column == s.id {
			continue
		}
		_, _ = io.WriteString(digest, column+"="+cell+cellSeparator) // A hash never fails.
		if s.holdsID[i] {
			form.otherIDs++
			_, _ = io.WriteString(idDigest, cell+cellSeparator)
		}
		form.timed = form.timed || !hasID && timeOfDay.MatchString(cell) && !strings.Contains(cell, ":00:00")
	}
	if byStatus[LineIgnored] != "" && !mayHaveFailed {
		line.Status = LineIgnored // Nobody needs to classify the amount of a fee.
	}
	if line.Status == LinePaid && len(s.statuses) == 0 && len(s.header) > len(s.required) {
		line.Status = lineUnknown // Any of the other columns may be its status.
		byStatus[lineUnknown] = "the column that shows a line's status or amount\n"
	}
	form.statusCells = byStatus[line.Status]
	line.shared = unique.Make(form)
	line.digest, line.idDigest = digest.Sum32(), [3]byte(idDigest.Sum(nil))
}

// statusOf also returns the value under which the cell is classified, or should be.
func (s *statementReader) statusOf(column, cell string) (string, Status) {
	known := s.statuses[column]
	cell = strings.ToLower(cell)
	for _, value := range []string{cell, signOf(cell), anyValue} {
		if status, ok := known[value]; ok && (value != anyValue || !namesFailure(column, cell)) {
			return value, status
		}
	}
	_, negative := known["negative"]
	_, positive := known["positive"]
	if negative || positive || amountColumn.MatchString(column) {
		return signOf(cell), lineUnknown
	}
	return cell, lineUnknown
}

// signOf returns the cell itself if it is zero or no amount. A suffix CR or DR stays, because it acts as a sign.
func signOf(cell string) string {
	switch {
	case !strings.ContainsAny(cell, "123456789"):
		return cell
	case strings.HasSuffix(cell, " cr"), strings.HasSuffix(cell, " dr"):
		return cell[len(cell)-len("cr"):]
	case strings.ContainsAny(cell, "-−–(<"):
		return "negative"
	}
	return "positive"
}
