package shellword_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
)

func TestWordIsBareQuotedOrEscaped(t *testing.T) {
	t.Parallel()
	for word, want := range map[string]string{
		"order-17":        `order-17`,
		"ann+1@x.com/a==": `ann+1@x.com/a==`,
		"--operation=":    `--operation=`,
		"":                `""`,
		"ORDER#17":        `"ORDER#17"`,
		"O'Brien & Söhne": `"O'Brien & Söhne"`,
		"a,b":             `"a,b"`,
		"@args":           `"@args"`,
		"=ls":             `"=ls"`,
		"~":               `"~"`,
		"-a.b":            `"-a.b"`,
		"50%off":          `escaped:50=25off`,
		"$HOME!":          `escaped:=24HOME=21`,
		"`a`=":            `escaped:=60a=60=3D`,
		`x\';evil;#"`:     `escaped:x=5C=27=3Bevil=3B=23=22`,
		"a\u201d;evil":    `escaped:a=E2=80=9D=3Bevil`,
		"a\n\xff":         `escaped:a=0A=FF`,
		"escaped:a":       `escaped:escaped:a`,
	} {
		if got := shellword.Quote(word); got != want {
			t.Errorf("%q: got %s, want %s", word, got, want)
		}
	}
}

// If these were unescaped, a customer could craft a key that makes an operator's command act on someone else's key.
func TestUnescapeIgnoresArgumentsThatOnlyLookEscaped(t *testing.T) {
	t.Parallel()
	for _, arg := range []string{"escaped:order-17", "escaped:ORDER=2317", "escaped:50%25", "escaped:=2", "escaped:"} {
		if got := shellword.Unescape(arg); got != arg {
			t.Errorf("got %q, want %q", got, arg)
		}
	}
}

// hostileWords returns words that a shell might misinterpret: every ASCII character on its own and at the start, middle
// and end of a word, plus syntax that is special to particular shells.
func hostileWords() []string {
	words := []string{
		"", `x\';evil;#`, "x';evil;#", "$(evil)", "(evil)", "`evil`", "%PATH%", "\xcd\x80", "!!", "{a,b}", "~/a", "a=~",
		"=ls", "--%", "--", "-a.b", "-a:b", "--a=b.c:d", "007", "0x10", "1kb", "1e3", "1.10", "1..3", "a&evil", "a  b",
		"a\u2018;evil", "a\u201c;evil", "a\u201e;evil", "\u2013a", "café", "注文ー17", "12 €", "\U0001F600", "\ue000",
		"\uf600", "\u202e", "escaped:a", "escaped:=25",
	}
	for b := range 128 {
		c := string(rune(b))
		words = append(words, c, c+"a", "a"+c, "a"+c+"b", "-"+c+"a", "a "+c+c+" b")
	}
	return words
}

func FuzzQuotedWordIsInertAndReadsBack(f *testing.F) {
	for _, word := range hostileWords() {
		f.Add(word)
	}
	inert := regexp.MustCompile(`^([\w./:+-][\w./:=@+-]*|"[^"$\x60\\%!\x{2018}-\x{201F}\pC]*")$`)
	f.Fuzz(func(t *testing.T, word string) {
		quoted := shellword.Quote(word)
		if !inert.MatchString(quoted) {
			t.Errorf("%q: got %q, which a shell may expand", word, quoted)
		}
		if got := shellword.Unescape(strings.Trim(quoted, `"`)); got != word {
			t.Errorf("%s: got %q, want %q", quoted, got, word)
		}
	})
}
