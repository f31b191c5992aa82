package operator

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/csvtable"
)

// A Line is one booking in a provider's statement.
type Line struct {
	File   string `json:"file,omitempty"`
	Number int    `json:"number"` // of the line in its file

	// Reference holds the step's key that the provider got. The key may be in upper case, lack its hyphens, or stand
	// among other words. With its hyphens, it may also be wrapped, or cut off after 23 characters.
	Reference string `json:"reference,omitempty"`
	// ID is the provider's id, which the step has returned. Lines of one step with the same ID are one booking.
	// Each line without an ID is a booking of its own. So is a line whose ID only repeats its key.
	ID string `json:"id,omitempty"`
}

// Columns name the columns of a statement, in any case. One of Reference and ID may be empty.
type Columns struct {
	Reference, ID string
	// Only leaves out lines that moved no money of ours, such as fees and refused requests.
	// A line is read only if each of these columns has one of its values, in any case.
	Only map[string][]string
}

// ReadStatement reads a statement in CSV, and counts the lines that Only leaves out. file names it in lines and errors.
//
// The header is the first line that has all the columns. It shows the separator: a comma, a semicolon, a tab or a bar.
// If any line below it is malformed, ReadStatement returns only an error with the numbers of those lines.
func ReadStatement(file string, r io.Reader, c Columns) (lines []Line, leftOut int, _ error) {
	if c.Reference == "" && c.ID == "" {
		return nil, 0, errors.New("operator: name the statement's column of references, or that of ids")
	}
	filters := slices.Sorted(maps.Keys(c.Only))
	names := slices.Concat(filters, []string{c.Reference, c.ID})
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
	err := csvtable.ReadWithTitle(r, names, checkTitle, func(number int, cells []string) error {
		cell := func(name string) string {
			if name == "" {
				return ""
			}
			return cells[slices.Index(names, name)]
		}
		for _, name := range filters {
			if !slices.ContainsFunc(c.Only[name], func(v string) bool { return strings.EqualFold(v, cell(name)) }) {
				leftOut++
				return nil
			}
		}
		if roundedID.MatchString(cell(c.ID)) {
			return errors.New("a spreadsheet has rounded its id; use the provider's own file")
		}
		lines = append(lines, Line{File: file, Number: number, Reference: cell(c.Reference), ID: cell(c.ID)})
		return nil
	})
	if err != nil {
		return nil, 0, fmt.Errorf("the statement %s: %w", file, err)
	}
	return lines, leftOut, nil
}

// roundedID matches a long number after a spreadsheet has saved it. Two bookings would then seem to be one.
var roundedID = regexp.MustCompile(`^\d([.,]\d+)?[Ee]\+\d+$`)

// checkTitle refuses the rows of an earlier export in the same file, whose columns have other names.
func checkTitle(line string) error {
	if len(keysIn(line)) > 0 {
		return errors.New("it is above the header, but holds what may be a step's key")
	}
	return nil
}
