package console

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/oncall"
)

// A producer chooses a message's content, so a page shows only this much of it.
const (
	maxBody       = 64 << 10 // bytes
	maxAttribute  = 1 << 10  // bytes of a name or a value
	maxAttributes = 50
)

// content is the body and the attributes of a message, fit for a page.
type content struct {
	Body       excerpt
	Attributes [][2]excerpt // names and values
	More       int          // attributes that are not shown
}

// An excerpt is the beginning of some bytes, as text or as a hex dump.
type excerpt struct {
	Text   string
	Binary bool
	More   int // bytes that are not shown
}

func contentOf(l oncall.Letter) *content {
	m := l.Message
	c := &content{More: max(0, len(m.Attributes)-maxAttributes)}
	c.Body = excerptOf(indented(l.WithoutSeal(m.Body)), maxBody)
	for _, a := range m.Attributes[:len(m.Attributes)-c.More] {
		name, value := excerptOf([]byte(a.Name), maxAttribute), excerptOf(l.WithoutSeal(a.Value), maxAttribute)
		c.Attributes = append(c.Attributes, [2]excerpt{name, value})
	}
	return c
}

// indented lays out small JSON. Deep nesting would multiply its size.
func indented(body []byte) []byte {
	var out bytes.Buffer
	if len(body) > maxBody/4 || bytes.Count(body, []byte("["))+bytes.Count(body, []byte("{")) > 200 ||
		!utf8.Valid(body) || json.Indent(&out, body, "", "  ") != nil || out.Len() > maxBody {
		return body
	}
	return out.Bytes()
}

// withoutBidi spells out the characters that reverse text. A key, an error or a result can bring them to any page.
func withoutBidi(page string) string {
	for _, r := range "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069" {
		page = strings.ReplaceAll(page, string(r), fmt.Sprintf(`\u%04x`, r))
	}
	return page
}

// visible spells out the invisible characters and line breaks of a label, so that two different names never look alike.
func visible(label string) string {
	var text strings.Builder
	for _, r := range label {
		if unicode.IsGraphic(r) {
			text.WriteRune(r)
		} else {
			fmt.Fprintf(&text, `\u%04x`, r)
		}
	}
	return text.String()
}

// excerptOf spells out invisible characters, which could reorder or hide the digits of an account.
func excerptOf(data []byte, limit int) excerpt {
	isSpace := func(r rune) bool { return r == '\n' || r == '\r' || r == '\t' }
	if !utf8.Valid(data) || bytes.ContainsFunc(data, func(r rune) bool { return r < ' ' && !isSpace(r) }) {
		n := min(len(data), limit/4) // A dump is about five times as long.
		return excerpt{hex.Dump(data[:n]), true, len(data) - n}
	}
	var text strings.Builder
	for len(data) > 0 && text.Len() < limit {
		r, size := utf8.DecodeRune(data)
		if data = data[size:]; unicode.IsGraphic(r) || isSpace(r) {
			text.WriteRune(r)
		} else {
			fmt.Fprintf(&text, `\u%04x`, r)
		}
	}
	return excerpt{text.String(), false, len(data)}
}
