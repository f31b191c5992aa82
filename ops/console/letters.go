package console

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/store"
)

type lettersPage struct {
	At     time.Time
	None   string // the queue that gave no dead letter at the last look
	Queues []queueLetters
}

type queueLetters struct {
	queueState
	ByReason map[string][]letter
	By       string
	Until    time.Time
	FIFO     bool
}

func (c *Console) showLetters(ctx context.Context, v visit) (page, error) {
	s := c.watcher.look(ctx)
	p := lettersPage{At: s.tried, None: v.form.Get("none")}
	for _, state := range s.Queues {
		t := c.trays[state.Name]
		t.mu.Lock()
		q := queueLetters{state, map[string][]letter{}, t.by, t.until, t.batch != nil && t.batch.FIFO}
		for _, l := range t.letters {
			l.Proposal = c.proposalFor(l)
			q.ByReason[l.DeadFor()] = append(q.ByReason[l.DeadFor()], l)
		}
		t.mu.Unlock()
		p.Queues = append(p.Queues, q)
	}
	return page{template: "letters", Title: "Dead letters", Data: p}, nil
}

type letterPage struct {
	letter
	Queue    string
	Status   label    // of its record, if it has one
	Withheld bool     // The letter may be from outside the scope.
	Content  *content // set only if the person asked for it
}

// heldLetter describes the letter that the form names. It makes no call.
func (c *Console) heldLetter(v visit, t *tray) (letterPage, error) {
	i := slices.IndexFunc(t.letters, func(l letter) bool { return l.Item == v.form.Get("item") })
	if i < 0 {
		return letterPage{}, statusError{http.StatusNotFound, "This letter was redriven or handed back. Look again."}
	}
	l := t.letters[i]
	p := letterPage{letter: l, Queue: t.queue}
	if l.Record.State != store.StateAbsent {
		p.Status = c.statusLabel(l.Record)
	}
	// A forged identity, or a key that two tenants both use, can put a stranger's letter into a scope. Without Hosts
	// the console serves this machine, whose user has chosen the operation's queue.
	scope := c.cfg.Scope
	p.Withheld = !l.Proven && (scope.Tenant != "" || scope.Operation != "" && len(c.cfg.Hosts) > 0)
	return p, nil
}

func (p letterPage) page() page { return page{template: "letter", Title: "Dead letter", Data: p} }

func (c *Console) showLetter(_ context.Context, v visit, t *tray) (page, error) {
	p, err := c.heldLetter(v, t)
	return p.page(), err
}

func (c *Console) showBody(ctx context.Context, v visit, t *tray) (page, error) {
	p, err := c.heldLetter(v, t)
	if err != nil {
		return page{}, err
	}
	if p.Withheld {
		return page{}, statusError{http.StatusForbidden, "This letter may belong to somebody else."}
	}
	by := admin.Actor{Name: v.Name, Reason: "message " + p.Message.ID} // A letter without a key has no other name.
	if err := c.client.Announce(ctx, by, eventViewBody, p.Record); err != nil {
		return page{}, err
	}
	p.Content = contentOf(p.Letter)
	return p.page(), nil
}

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

func contentOf(l admin.Letter) *content {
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
	const mostBytes, mostBrackets = maxBody / 4, 200
	brackets := bytes.Count(body, []byte("[")) + bytes.Count(body, []byte("{"))
	if len(body) > mostBytes || brackets > mostBrackets || !utf8.Valid(body) {
		return body
	}
	var out bytes.Buffer
	if err := json.Indent(&out, body, "", "  "); err != nil || out.Len() > maxBody {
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
		data = data[size:]
		if unicode.IsGraphic(r) || isSpace(r) {
			text.WriteRune(r)
		} else {
			fmt.Fprintf(&text, `\u%04x`, r)
		}
	}
	return excerpt{text.String(), false, len(data)}
}
