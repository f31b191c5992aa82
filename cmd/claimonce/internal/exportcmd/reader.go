package exportcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/internal/std/jsondecode"
)

// This file parses a JSON Lines export, which an operator may have edited.

// An exportEntry is either a record or the total that ends an export.
type exportEntry struct {
	exportLine
	exportTotal
}

// readExportEntry returns the next entry, or [io.EOF] after the last one. It refuses the mistakes that encoding/json
// would pass over, because a misread key or tenant leaves the intended key without a record.
func readExportEntry(in *json.Decoder) (entry exportEntry, _ error) {
	const format = "an export has one JSON object per line, in UTF-8 or in UTF-16 with a byte order mark"
	var text json.RawMessage
	err := in.Decode(&text)
	if _, malformed := errors.AsType[*json.SyntaxError](err); malformed || errors.Is(err, io.ErrUnexpectedEOF) {
		return entry, fmt.Errorf("%w; %s. Export to a new file", err, format)
	}
	if err != nil {
		return entry, err
	}
	if !utf8.Valid(text) {
		return entry, textfile.ErrNotUTF8
	}
	members, err := jsondecode.ParseObject(string(text))
	if err != nil {
		return entry, fmt.Errorf("%w; %s. Export to a new file", err, format)
	}
	strict := json.NewDecoder(bytes.NewReader(text))
	strict.DisallowUnknownFields()
	if err := strict.Decode(&entry); err != nil {
		return entry, fmt.Errorf("%w; use the same release for export and import, and edit only key and tenant", err)
	}
	return entry, checkUniqueMembers(members)
}

// checkUniqueMembers compares names without regard to case, as encoding/json does when it lets the last one win.
func checkUniqueMembers(members jsondecode.OrderedObject) error {
	for i, member := range members {
		sameName := func(m jsondecode.ObjectMember) bool { return strings.EqualFold(m.Name, member.Name) }
		if slices.ContainsFunc(members[:i], sameName) {
			return fmt.Errorf("the member %q appears twice; keep only the one with the new value", member.Name)
		}
	}
	return nil
}
