package engine

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/rules"
)

const (
	// maxShown bounds a line of the log, even if an error quotes a whole response.
	maxShown = 2 << 10
	// decoding marks a decoder's error by its text, because a record keeps nothing else of an error.
	decoding = "decoding the message: "
)

// DecodingFailed makes a decoder's error the error of an attempt without effect.
func DecodingFailed(err error) error { return NotCommitted(fmt.Errorf(decoding+"%w", err)) }

// Show returns the error of a handler or a finder as logs and spans may show it.
func (l *Ledger) Show(err error) string { return l.ShowReason(cut(textOf(err), maxShown)) }

// ShowReason is [Ledger.Show] for the text that a record has kept.
func (l *Ledger) ShowReason(text string) string {
	switch {
	case text == "":
		return ""
	case l.cfg.HideErrors:
		return "hidden by HideErrors"
	}
	return WithoutDecoderError(text)
}

// WithoutDecoderError returns a record's reason for a reader who may not see bodies. Decoders often quote the body.
func WithoutDecoderError(reason string) string {
	if strings.Contains(reason, decoding) {
		return "the decoder failed; claimonce inspect shows its error"
	}
	return reason
}

// reason is the text that the record keeps of a handler's error.
func reason(err error) string { return cut(textOf(err), rules.MaxReason) }

func textOf(err error) (text string) {
	if err == nil {
		return ""
	}
	if fault := guard.Call(func() { text = err.Error() }); fault != nil {
		return fmt.Sprintf("an error of type %T whose Error method panics", err)
	}
	return text
}

func cut(s string, size int) string {
	if s = strings.ToValidUTF8(s, "?"); len(s) <= size {
		return s
	}
	for !utf8.RuneStart(s[size]) {
		size--
	}
	return s[:size]
}
