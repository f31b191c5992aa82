package doctor

import (
	"slices"
	"strconv"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

// A Report is the result of [Run].
type Report struct {
	Findings         []Finding
	Checked, Skipped []string
}

// A Finding is a problem and its fix.
type Finding struct {
	Wrong bool   `json:"wrong"` // false for a mere note
	What  string `json:"what"`
	Fix   string `json:"fix,omitempty"`
}

func (c *checkup) checked(what string) { c.Checked = append(c.Checked, what) }

func (c *checkup) wrong(bad bool, what, fix string) {
	if bad {
		c.Findings = append(c.Findings, Finding{true, what, fix})
	}
}

func (c *checkup) note(odd bool, what, fix string) {
	if odd {
		c.Findings = append(c.Findings, Finding{false, what, fix})
	}
}

// errors adds one finding for each joined error.
func (c *checkup) errors(err error) {
	if err == nil {
		return
	}
	head := "" // the heading of the indented lines that follow
	whole := err.Error()
	if rest, ok := strings.CutPrefix(whole, "consumer: "); ok {
		if name, err := strconv.QuotedPrefix(rest); err == nil {
			whole = strings.TrimPrefix(rest, name+": ")
		}
	}
	for line := range strings.SplitSeq(strings.ReplaceAll(whole, dedupe.ErrSetup.Error()+": ", ""), "\n") {
		text := strings.TrimSpace(line)
		cause := text
		if c.Worker.Queue != "" { // AWS errors with the same cause differ in their request ids.
			cause = text[strings.LastIndex(text, ": ")+1:]
		}
		switch {
		case deniesListing(text): // Doctor makes these calls itself, and then names the permission.
		case c.reported(cause): // Two calls can fail for the same cause.
		case strings.HasSuffix(text, ":"):
			head = text + " "
		case strings.HasPrefix(line, "\t"):
			c.wrong(true, head+text, "")
		default:
			c.wrong(text != "", text, "")
		}
	}
}

func (c *checkup) reported(text string) bool {
	return slices.ContainsFunc(c.Findings, func(f Finding) bool { return strings.HasSuffix(f.What, text) })
}
