package operator

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"unicode"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// bookings finds the lines of a statement by their step keys and ids, and remembers which lines are explained.
//
// Lines are named by their index. The indexes are sorted slices, which need a third of the memory of maps.
type bookings struct {
	lines       []Line
	byKey, byID index
	keyed       []bool // The line's reference holds something that can be a step's key.
	taken       []bool // A step has explained the line.
	anyKeyed    bool   // At least one line is keyed.
	keyedLeft   int    // how many lines are keyed and not taken
	repeats     int    // how many lines distinct has left out
}

// A tag is the beginning of a step's key, or the digest of an id.
type tag [16]byte

type index []indexEntry

type indexEntry struct {
	tag  tag
	line int32
}

func newBookings(lines []Line) *bookings {
	b := &bookings{
		lines: lines, keyed: make([]bool, len(lines)), taken: make([]bool, len(lines)),
		byKey: make(index, 0, len(lines)), byID: make(index, 0, len(lines)),
	}
	for i, line := range lines {
		at := int32(i) // Two billion lines would not fit into memory.
		plain := keysIn(line.Reference)
		wrapped := wrappedKeysIn(line.Reference)
		for _, key := range slices.Concat(plain, wrapped) {
			b.byKey = append(b.byKey, indexEntry{key, at})
		}
		if len(plain) > 0 || slices.ContainsFunc(wrapped, tag.hasLetters) {
			b.keyed[i] = true
			b.keyedLeft++
			b.anyKeyed = true
		}
		if line.ID != "" {
			b.byID = append(b.byID, indexEntry{tagOfID(line.ID), at})
		}
	}
	for _, x := range []index{b.byKey, b.byID} {
		slices.SortFunc(x, func(a, b indexEntry) int { return bytes.Compare(a.tag[:], b.tag[:]) })
	}
	return b
}

func (x index) find(t tag) (lines []int32) {
	i, _ := slices.BinarySearchFunc(x, t, func(e indexEntry, t tag) int { return bytes.Compare(e.tag[:], t[:]) })
	for ; i < len(x) && x[i].tag == t; i++ {
		lines = append(lines, x[i].line)
	}
	return lines
}

func tagOfID(id string) tag {
	sum := sha256.Sum256([]byte(plainID(id)))
	return tag(sum[:len(tag{})])
}

// plainID undoes what exports do to an id: some write it in upper case, and a spreadsheet drops a number's first zeros.
func plainID(id string) string {
	if number := strings.TrimLeft(id, "0"); number != "" && strings.Trim(number, "0123456789") == "" {
		return number
	}
	return strings.ToLower(id)
}

// keyDigits is how many digits of a key are compared. They hold 74 random bits, so two keys never meet by chance.
const keyDigits = 20

// keysIn returns each version 4 UUID in a text. A bank's field of 35 characters holds a whole one only without its
// hyphens. With them, the first four groups are enough, and the bank may have wrapped the text.
func keysIn(text string) (keys []tag) {
	const fourGroups = 23
	keys = bareKeysIn(text)
	for rest := strings.Map(dropSpace, text); len(rest) >= fourGroups; rest = rest[1:] {
		if rest[8] != '-' || rest[13] != '-' || rest[18] != '-' {
			continue
		}
		if key, ok := parseKey(rest[:8] + rest[9:13] + rest[14:18] + rest[19:fourGroups]); ok {
			keys = append(keys, key)
		}
	}
	return keys
}

// bareKeysIn returns each version 4 UUID that stands in a text without its hyphens.
func bareKeysIn(text string) (keys []tag) {
	const length = 32
	for i := 0; i+length <= len(text); i++ {
		if key, ok := parseKey(text[i : i+length]); ok {
			keys = append(keys, key)
		}
	}
	return keys
}

// wrappedKeysIn returns what may be a key that has lost its hyphens, and was wrapped too.
// A row of numbers can look like one, so ask [tag.hasLetters] before you raise an alarm.
func wrappedKeysIn(text string) []tag {
	joined := strings.Map(dropSpace, text)
	if joined == text {
		return nil
	}
	return bareKeysIn(joined)
}

// hasLetters is true of 99 in 100 keys. It is false of dates and amounts, even behind an IBAN's country code.
func (t tag) hasLetters() bool {
	const mostInNumbers = 2
	letters := 0
	for _, digit := range hex.EncodeToString(t[:]) {
		if digit > '9' {
			letters++
		}
	}
	return letters > mostInNumbers
}

func dropSpace(r rune) rune {
	if unicode.IsSpace(r) {
		return -1
	}
	return r
}

func parseKey(digits string) (key tag, ok bool) {
	const version, variant = 12, 16 // positions of the digits that RFC 9562 fixes
	if digits[version] != '4' || !strings.Contains("89abAB", digits[variant:variant+1]) {
		return key, false
	}
	_, err := hex.Decode(key[:], []byte(digits))
	clear(key[keyDigits/2:])
	return key, err == nil
}

// counters are the parts of a step's key that can rise.
type counters struct{ generation, keyEpoch, stepEpoch int }

// A keySearch says which keys to try beyond those that a record shows. The zero value adds none.
type keySearch struct {
	firstKeyEpoch int
	spare         int // how often the counters may have risen further, all together
}

// keySearches returns the searches for a lost record's keys, the likeliest first. They derive 1, 35 and 20 keys for
// a step, so begin each only while a line is unexplained.
func keySearches() []keySearch {
	return []keySearch{
		{},
		{spare: rules.MaxLostKeyChanges},
		// The retry of an imported record skips the key epochs above. That counts as one of its raises.
		{firstKeyEpoch: rules.MaxLostKeyChanges + 1, spare: rules.MaxLostKeyChanges - 1},
	}
}

// takeKeys takes the lines that carry a key of a step whose counters have reached most, or risen as the search allows.
func (b *bookings) takeKeys(key store.Key, step string, most counters, s keySearch) (lines []int32) {
	most.keyEpoch = max(most.keyEpoch, s.firstKeyEpoch)
	rec := store.Record{Key: key, Steps: []store.Step{{Name: step}}}
	for generation := range most.generation + s.spare + 1 {
		afterGeneration := s.spare - max(generation-most.generation, 0)
		for keyEpoch := s.firstKeyEpoch; keyEpoch <= most.keyEpoch+afterGeneration; keyEpoch++ {
			afterKeyEpoch := afterGeneration - max(keyEpoch-most.keyEpoch, 0)
			for stepEpoch := range most.stepEpoch + afterKeyEpoch + 1 {
				rec.Downstream.KeyEpoch = keyEpoch
				rec.Steps[0].Epoch = stepEpoch
				stepKey := keysIn(rec.DownstreamKey(step, generation))[0]
				lines = b.take(lines, b.byKey.find(stepKey))
			}
		}
	}
	return lines
}

// take adds the found lines to those of a step. A line may carry several keys, so another step may have it too.
func (b *bookings) take(lines, found []int32) []int32 {
	for _, i := range found {
		if b.keyed[i] && !b.taken[i] {
			b.keyedLeft--
		}
		b.taken[i] = true
	}
	return append(lines, found...)
}

// withID returns the lines that have an id, unless they carry a key and are taken. Steps may share a line without a
// key, because a hold and its capture often return the same id.
func (b *bookings) withID(id string) []int32 {
	if id == "" {
		return nil
	}
	return slices.DeleteFunc(b.byID.find(tagOfID(id)), func(i int32) bool { return b.keyed[i] && b.taken[i] })
}

// distinct returns one line for each booking, in the statement's order. Overlapping exports repeat a booking.
func (b *bookings) distinct(found []int32) (lines []Line) {
	slices.Sort(found)
	seen := map[string]bool{}
	for _, i := range slices.Compact(found) {
		line := b.lines[i]
		if id := plainID(line.ID); !seen[id] || !namesItsBooking(line) {
			seen[id] = true
			lines = append(lines, line)
		} else {
			b.repeats++
		}
	}
	return lines
}

// namesItsBooking is false if the line's id is only our own key, because a second booking would have that id too.
func namesItsBooking(line Line) bool {
	isOurs := func(key tag) bool {
		return slices.Contains(keysIn(line.Reference), key) || slices.Contains(wrappedKeysIn(line.Reference), key)
	}
	return line.ID != "" && !slices.ContainsFunc(keysIn(line.ID), isOurs)
}

// rest returns the lines that no step has taken. A line without a key is foreign: it may be a fee, or a payment by
// hand. But that holds only for a file that shows the keys of our payments. In any other file, the ids must explain
// every line, because a second payment has no key there either.
func (b *bookings) rest(showsKeys func(file string) bool) (unexplained []Difference, foreign []Line) {
	type booking struct{ reference, id string }
	seen := map[booking]bool{}
	for i, line := range b.lines {
		if b.taken[i] {
			continue
		}
		this := booking{strings.ToLower(line.Reference), plainID(line.ID)}
		switch {
		case !b.keyed[i] && showsKeys(line.File):
			foreign = append(foreign, line)
		case line.ID == "" || !seen[this]:
			seen[this] = true
			unexplained = append(unexplained, Difference{Kind: NoRecord, Lines: b.lines[i : i+1 : i+1]})
		}
	}
	return unexplained, foreign
}

// filesWithKeys returns the files in which any line has a key.
func (b *bookings) filesWithKeys() map[string]bool {
	files := map[string]bool{}
	for i, line := range b.lines {
		if b.keyed[i] {
			files[line.File] = true
		}
	}
	return files
}
