package payloadhash

import (
	"bytes"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// This file canonicalizes JSON strings and numbers, so that equal values such as 4200 and 4200.0 have the same hash.

// parseString parses a string value and appends it to j.out. It uses the end of j.names as scratch space for decoding.
func (j *jsonCanonicalizer) parseString() error {
	mark := len(j.names)
	if err := j.decodeString(); err != nil {
		return err
	}
	j.out = appendQuoted(j.out, j.names[mark:])
	j.names = j.names[:mark]
	return nil
}

// decodeString parses a string and appends its unescaped contents to j.names.
func (j *jsonCanonicalizer) decodeString() error {
	j.pos++ // the opening quote
	for {
		start := j.pos
		for j.pos < len(j.body) && isUnescapedASCII(j.body[j.pos]) {
			j.pos++
		}
		j.names = append(j.names, j.body[start:j.pos]...)
		if j.pos == len(j.body) {
			return j.errorAt(j.pos, reasonUnexpectedEnd)
		}
		switch c := j.body[j.pos]; {
		case c == '"':
			j.pos++
			return nil
		case c == '\\':
			if err := j.parseEscape(); err != nil {
				return err
			}
		case c < ' ':
			return j.errorAt(j.pos, reasonControlChar)
		default:
			r, size := utf8.DecodeRune(j.body[j.pos:])
			if r == utf8.RuneError && size == 1 { // a real U+FFFD has size 3
				return j.errorAt(j.pos, reasonUTF8)
			}
			j.names = append(j.names, j.body[j.pos:j.pos+size]...)
			j.pos += size
		}
	}
}

func isUnescapedASCII(c byte) bool { return ' ' <= c && c < utf8.RuneSelf && c != '"' && c != '\\' }

func (j *jsonCanonicalizer) parseEscape() error {
	if j.pos+1 == len(j.body) {
		return j.errorAt(j.pos+1, reasonUnexpectedEnd)
	}
	c := j.body[j.pos+1]
	switch c {
	case '"', '\\', '/':
	case 'b':
		c = '\b'
	case 'f':
		c = '\f'
	case 'n':
		c = '\n'
	case 'r':
		c = '\r'
	case 't':
		c = '\t'
	case 'u':
		return j.parseUnicodeEscape()
	default:
		return j.errorAt(j.pos, reasonEscape)
	}
	j.names = append(j.names, c)
	j.pos += 2
	return nil
}

func (j *jsonCanonicalizer) parseUnicodeEscape() error {
	start := j.pos
	r, ok := parseHex4(j.body[j.pos:])
	if !ok {
		return j.errorAt(start, reasonEscape)
	}
	j.pos += 6
	if utf16.IsSurrogate(r) {
		// Reject unpaired surrogates. Decoders replace them with U+FFFD, which would make different strings equal.
		second, ok := parseHex4(j.body[j.pos:])
		r = utf16.DecodeRune(r, second)
		if !ok || r == utf8.RuneError {
			return j.errorAt(start, reasonSurrogate)
		}
		j.pos += 6
	}
	j.names = utf8.AppendRune(j.names, r)
	return nil
}

// parseHex4 reads a \u escape at the start of s.
func parseHex4(s []byte) (rune, bool) {
	if len(s) < 6 || s[0] != '\\' || s[1] != 'u' {
		return 0, false
	}
	var r rune
	for _, c := range s[2:6] {
		switch {
		case '0' <= c && c <= '9':
			c -= '0'
		case 'a' <= c && c <= 'f':
			c -= 'a' - 10
		case 'A' <= c && c <= 'F':
			c -= 'A' - 10
		default:
			return 0, false
		}
		r = r<<4 | rune(c)
	}
	return r, true
}

// appendQuoted appends text, which must be valid UTF-8, as a JSON string in the format of RFC 8785, section 3.2.2.2.
func appendQuoted(dst, text []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	start := 0
	for i, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		dst = append(dst, text[start:i]...)
		start = i + 1
		switch c {
		case '"', '\\':
			dst = append(dst, '\\', c)
		case '\b':
			dst = append(dst, `\b`...)
		case '\t':
			dst = append(dst, `\t`...)
		case '\n':
			dst = append(dst, `\n`...)
		case '\f':
			dst = append(dst, `\f`...)
		case '\r':
			dst = append(dst, `\r`...)
		default:
			dst = append(dst, `\u00`...)
			dst = append(dst, hex[c>>4], hex[c&15])
		}
	}
	return append(append(dst, text[start:]...), '"')
}

const (
	maxExponent = 1_000
	// exponentCap is the value at which parseExponent stops accumulating digits. It exceeds maxJSONBytes, so no
	// fractional part can be long enough to bring a capped exponent back into range.
	exponentCap = 1 << 40
)

// parseNumber parses a number and appends it to j.out as significant digits and a base-10 exponent. The exponent is
// never expanded, so a number such as 1e999999999 is cheap to parse.
func (j *jsonCanonicalizer) parseNumber() error {
	start := j.pos
	negative := j.peek() == '-'
	if negative {
		j.pos++
	}
	whole := j.readDigits()
	if len(whole) == 0 || len(whole) > 1 && whole[0] == '0' {
		return j.errorAt(start, reasonNumber)
	}
	var fraction []byte
	if j.peek() == '.' {
		j.pos++
		if fraction = j.readDigits(); len(fraction) == 0 {
			return j.errorAt(start, reasonNumber)
		}
	}
	exponent, ok := j.parseExponent()
	if !ok {
		return j.errorAt(start, reasonNumber)
	}
	exponent -= int64(len(fraction))
	if whole[0] == '0' {
		whole, fraction = nil, bytes.TrimLeft(fraction, "0")
	}
	return j.writeDecimal(start, negative, whole, fraction, exponent)
}

// writeDecimal writes the digits of whole and fraction as one integer, times ten to the power of exponent. Trailing
// zeros move into the exponent, so 4200 becomes 42e2.
func (j *jsonCanonicalizer) writeDecimal(start int, negative bool, whole, fraction []byte, exponent int64) error {
	mark := len(j.out)
	if negative {
		j.out = append(j.out, '-')
	}
	digitsStart := len(j.out)
	j.out = append(append(j.out, whole...), fraction...)
	untrimmedLen := len(j.out)
	for len(j.out) > digitsStart && j.out[len(j.out)-1] == '0' {
		j.out = j.out[:len(j.out)-1]
	}
	if len(j.out) == digitsStart { // zero is always written as 0, regardless of sign and exponent
		j.out = append(j.out[:mark], '0')
		return nil
	}
	exponent += int64(untrimmedLen - len(j.out))
	if exponent > maxExponent || exponent < -maxExponent {
		return j.errorAt(start, reasonExponent)
	}
	if exponent != 0 {
		j.out = strconv.AppendInt(append(j.out, 'e'), exponent, 10)
	}
	return nil
}

func (j *jsonCanonicalizer) readDigits() []byte {
	start := j.pos
	for j.pos < len(j.body) && '0' <= j.body[j.pos] && j.body[j.pos] <= '9' {
		j.pos++
	}
	return j.body[start:j.pos]
}

func (j *jsonCanonicalizer) parseExponent() (int64, bool) {
	if c := j.peek(); c != 'e' && c != 'E' {
		return 0, true
	}
	j.pos++
	sign := j.peek()
	if sign == '+' || sign == '-' {
		j.pos++
	}
	digits := j.readDigits()
	var n int64
	for _, c := range digits {
		if n < exponentCap {
			n = n*10 + int64(c-'0')
		}
	}
	if sign == '-' {
		n = -n
	}
	return n, len(digits) > 0
}
