// Package keylist reads and writes a list of one operation's idempotency keys, for commands that work on many keys.
// For example, "claimonce import" records them as done, so that their messages don't run again.
//
// A list has one key in each line, or is CSV whose first line has the columns tenant and key. A column steps may name
// more steps (provider calls) of each key, with spaces between them. Keys are spelled as on the command line: see
// docs/keys.md.
package keylist

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/idempotency/keyescape"
	"github.com/claimonce/claimonce/internal/stdext/csvtable"
	"github.com/claimonce/claimonce/store"
)

// Options complete the keys of a list.
type Options struct {
	Operation     string
	Tenant        string // of each key that has none; if set, a key of another tenant is rejected
	KeyCharacters string // the worker's KeyCharacters

	// ExactTenants accepts a tenant with outer spaces, or with characters that look as if they need percent-encoding.
	// It is for workers whose tenant is fixed or comes from a message attribute, because they store it unchanged.
	ExactTenants bool
}

// An Entry is one key of a list.
type Entry struct {
	Key   store.Key
	Steps []string
}

// Read returns each key once, in the order of the list. If a line is malformed, it returns no keys, and an error with
// the line's number. If a key were misread, the real one would get no record, and could run again.
func Read(r io.Reader, o Options) ([]Entry, error) {
	if err := store.ValidateCharacters(o.KeyCharacters); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	if err := csvtable.CheckEncoding(text); err != nil {
		return nil, err
	}
	l := listBuilder{Options: o, index: map[store.Key]int{}}
	if columns := headerColumns(text); columns != nil {
		err = csvtable.ReadUntrimmed(bytes.NewReader(text), columns, l.addRow)
	} else {
		err = l.addLines(string(text))
	}
	if err != nil {
		return nil, err
	}
	if len(l.entries) > 0 && !bytes.HasSuffix(text, []byte("\n")) { // order-17 may have become order-1.
		return nil, errors.New("its last line has no line break, so it may be cut short; if it is complete, add one")
	}
	return l.entries, nil
}

// headerColumns returns the columns to read, or nil if the first line is no header.
func headerColumns(text []byte) []string {
	first, _, _ := bytes.Cut(text, []byte("\n"))
	for _, columns := range [][]string{{"tenant", "key", "steps"}, {"tenant", "key"}} {
		if !errors.Is(csvtable.Read(bytes.NewReader(first), columns, nil), csvtable.ErrNoHeader) {
			return columns
		}
	}
	return nil
}

type listBuilder struct {
	Options

	entries []Entry
	index   map[store.Key]int
}

func (l *listBuilder) addLines(text string) error {
	var problems csvtable.LineErrors
	for i, line := range strings.Split(strings.TrimPrefix(text, csvtable.ByteOrderMark), "\n") {
		switch id := strings.TrimSpace(line); {
		case id == "":
		case looksLikeCSVRow(id):
			problems.Add(i+1, errors.New("it looks like CSV; begin the file with the header tenant,key"))
		default:
			problems.Add(i+1, l.addKey("", id, nil))
		}
	}
	return problems.Err()
}

// looksLikeCSVRow is true of some valid keys too. Those need the CSV form, or "acme,order-17" could be read as one key.
func looksLikeCSVRow(line string) bool { return strings.ContainsAny(line, ",;\t|") }

func (l *listBuilder) addRow(_ int, cells []string) error {
	var steps []string
	if len(cells) > 2 {
		steps = strings.Fields(cells[2])
	}
	tenant := cells[0]
	if !l.ExactTenants && strings.TrimSpace(tenant) == "" {
		tenant = ""
	}
	return l.addKey(tenant, strings.TrimSpace(cells[1]), steps)
}

func (l *listBuilder) addKey(tenant, id string, steps []string) error {
	if tenant == "" {
		tenant = l.Tenant
	}
	if l.Tenant != "" && tenant != l.Tenant {
		return fmt.Errorf("its tenant is not %q; leave out --tenant, or split the list", l.Tenant)
	}
	// An id that was copied from a command's output would be read as another key, and leave the real one unprotected.
	if whole, err := store.ParseStoreID(id); err == nil && whole.Operation == l.Operation {
		return errors.New("it is a whole id; list only the key that follows the operation's name. " +
			"If a producer has really chosen this key, decide it alone")
	}
	key := store.Key{Tenant: tenant, Operation: l.Operation, ID: id}
	if err := l.CheckEncoding(key); err != nil {
		return err
	}
	if i, repeated := l.index[key]; repeated { // A producer may list each item of an order in its own row.
		l.entries[i].Steps = append(l.entries[i].Steps, steps...)
		return nil
	}
	l.index[key] = len(l.entries)
	l.entries = append(l.entries, Entry{Key: key, Steps: steps})
	return nil
}

// Write writes keys so that [Read] returns them. It uses CSV only if a key needs that.
func Write(w io.Writer, keys []store.Key) error {
	needsCSV := slices.ContainsFunc(keys, func(key store.Key) bool {
		return key.Tenant != "" || looksLikeCSVRow(key.ID)
	})
	var rows [][]string
	if needsCSV {
		rows = append(rows, []string{"tenant", "key"})
	}
	for _, key := range keys {
		if needsCSV {
			rows = append(rows, []string{key.Tenant, key.ID})
		} else {
			rows = append(rows, []string{key.ID})
		}
	}
	return csv.NewWriter(w).WriteAll(rows)
}

// CheckEncoding rejects the spellings that a worker may not use. A worker percent-encodes the ids that it takes from a
// body or a function. A record under the unencoded id would stop no duplicate, and nobody would notice.
func (o Options) CheckEncoding(key store.Key) error {
	err := key.Validate(keyescape.ExtraCharacters + o.KeyCharacters)
	// Don't advise encoding a comma, which joins the fields of a composite key, or a quote, which is probably left over
	// from CSV quoting. err already explains the quote.
	if char, spelling := firstCharNeedingEscape(key.ID, encodeKey, `,"`+o.KeyCharacters); char != "" {
		if err == nil {
			err = store.ErrMalformedKey
		}
		return fmt.Errorf("%w. If your worker takes keys from the body or a function, write %s for %q, as "+
			"docs/keys.md says. Use --key-characters only for keys in an attribute or in dedupe.Do",
			err, spelling, char)
	}
	if err != nil || o.ExactTenants {
		return err
	}
	if strings.TrimSpace(key.Tenant) != key.Tenant {
		return errors.New("its tenant begins or ends with a space; remove that, or add --exact-tenants")
	}
	if char, spelling := firstCharNeedingEscape(key.Tenant, keyescape.EncodeTenant, ""); char != "" {
		return fmt.Errorf("if your worker takes tenants from the body or a function, write %s for %q, as "+
			"docs/keys.md says. Otherwise add --exact-tenants", spelling, char)
	}
	return nil
}

func encodeKey(id string) string { return keyescape.EncodeKey(id) }

// firstCharNeedingEscape returns the first character that encode would have changed and that is not allowed, or "".
func firstCharNeedingEscape(text string, encode func(string) string, allowed string) (char, spelling string) {
	for rest := keyescape.StripEscapes(text); rest != ""; rest = rest[len(char):] {
		_, size := utf8.DecodeRuneInString(rest)
		char = rest[:size]
		if spelling = encode(char); spelling != char && !strings.Contains(allowed, char) {
			return char, spelling
		}
	}
	return "", ""
}
