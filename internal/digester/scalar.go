package digester

import (
	"bytes"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// text reads a string value into out.
func (p *parser) text() error {
	mark := len(p.names)
	if err := p.decode(); err != nil {
		return err
	}
	p.out = quote(p.out, p.names[mark:])
	p.names = p.names[:mark]
	return nil
}

// decode reads a string and appends its characters to names.
func (p *parser) decode() error {
	p.at++ // the opening quote
	for {
		run := p.at
		for p.at < len(p.body) && plain(p.body[p.at]) {
			p.at++
		}
		p.names = append(p.names, p.body[run:p.at]...)
		if p.at == len(p.body) {
			return p.fail(p.at, reasonEnd)
		}
		switch c := p.body[p.at]; {
		case c == '"':
			p.at++
			return nil
		case c == '\\':
			if err := p.escape(); err != nil {
				return err
			}
		case c < ' ':
			return p.fail(p.at, reasonControl)
		default:
			r, size := utf8.DecodeRune(p.body[p.at:])
			if r == utf8.RuneError && size == 1 { // a real U+FFFD has size 3
				return p.fail(p.at, reasonUTF8)
			}
			p.names = append(p.names, p.body[p.at:p.at+size]...)
			p.at += size
		}
	}
}

func plain(c byte) bool { return ' ' <= c && c < utf8.RuneSelf && c != '"' && c != '\\' }

func (p *parser) escape() error {
	if p.at+1 == len(p.body) {
		return p.fail(p.at+1, reasonEnd)
	}
	c := p.body[p.at+1]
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
		return p.unicodeEscape()
	default:
		return p.fail(p.at, reasonEscape)
	}
	p.names = append(p.names, c)
	p.at += 2
	return nil
}

func (p *parser) unicodeEscape() error {
	start := p.at
	r, ok := hex4(p.body[p.at:])
	if !ok {
		return p.fail(start, reasonEscape)
	}
	p.at += 6
	if utf16.IsSurrogate(r) {
		// Decoders replace half a pair with U+FFFD, which would make different strings equal.
		second, ok := hex4(p.body[p.at:])
		r = utf16.DecodeRune(r, second)
		if !ok || r == utf8.RuneError {
			return p.fail(start, reasonSurrogate)
		}
		p.at += 6
	}
	p.names = utf8.AppendRune(p.names, r)
	return nil
}

// hex4 reads a \u escape at the start of s.
func hex4(s []byte) (rune, bool) {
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

// quote appends text, which is valid UTF-8, as RFC 8785, section 3.2.2.2 writes
// strings.
func quote(dst, text []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	run := 0
	for i, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		dst = append(dst, text[run:i]...)
		run = i + 1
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
	return append(append(dst, text[run:]...), '"')
}

const (
	maxExponent = 1_000
	// Exponents are capped here. The cap exceeds maxJSON, so no fraction can bring a capped number back into
	// range.
	hugeExponent = 1 << 40
)

// number reads a number into out: digits without zeros at either end, and a
// power of ten. Nothing is expanded, so 1e999999999 costs its eleven bytes.
func (p *parser) number() error {
	start := p.at
	negative := p.peek() == '-'
	if negative {
		p.at++
	}
	whole := p.digits()
	if len(whole) == 0 || len(whole) > 1 && whole[0] == '0' {
		return p.fail(start, reasonNumber)
	}
	var fraction []byte
	if p.peek() == '.' {
		p.at++
		if fraction = p.digits(); len(fraction) == 0 {
			return p.fail(start, reasonNumber)
		}
	}
	exponent, ok := p.exponent()
	if !ok {
		return p.fail(start, reasonNumber)
	}
	exponent -= int64(len(fraction))
	if whole[0] == '0' {
		whole, fraction = nil, bytes.TrimLeft(fraction, "0")
	}
	return p.decimal(start, negative, whole, fraction, exponent)
}

// decimal writes whole.fraction times ten to the power of exponent, without leading zeros.
func (p *parser) decimal(start int, negative bool, whole, fraction []byte, exponent int64) error {
	mark := len(p.out)
	if negative {
		p.out = append(p.out, '-')
	}
	digits := len(p.out)
	p.out = append(append(p.out, whole...), fraction...)
	full := len(p.out)
	for len(p.out) > digits && p.out[len(p.out)-1] == '0' {
		p.out = p.out[:len(p.out)-1]
	}
	if len(p.out) == digits { // zero, whatever its sign and exponent
		p.out = append(p.out[:mark], '0')
		return nil
	}
	exponent += int64(full - len(p.out))
	if exponent > maxExponent || exponent < -maxExponent {
		return p.fail(start, reasonExponent)
	}
	if exponent != 0 {
		p.out = strconv.AppendInt(append(p.out, 'e'), exponent, 10)
	}
	return nil
}

func (p *parser) digits() []byte {
	start := p.at
	for p.at < len(p.body) && '0' <= p.body[p.at] && p.body[p.at] <= '9' {
		p.at++
	}
	return p.body[start:p.at]
}

func (p *parser) exponent() (int64, bool) {
	if c := p.peek(); c != 'e' && c != 'E' {
		return 0, true
	}
	p.at++
	sign := p.peek()
	if sign == '+' || sign == '-' {
		p.at++
	}
	digits := p.digits()
	var n int64
	for _, c := range digits {
		if n < hugeExponent {
			n = n*10 + int64(c-'0')
		}
	}
	if sign == '-' {
		n = -n
	}
	return n, len(digits) > 0
}
