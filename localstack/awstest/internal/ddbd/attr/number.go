package attr

import (
	"math/big"
	"strconv"
	"strings"
)

// Limits of the Number type, from
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/HowItWorks.NamingRulesDataTypes.html
const (
	maxDigits   = 38
	maxExponent = 125
	minExponent = -130
)

// Number is an exact decimal of at most 38 significant digits. The zero value is 0.
// Equal numbers have equal representations, so Number is comparable with ==.
type Number struct {
	neg    bool
	digits string // significant digits without leading or trailing zeros; "" is zero
	exp    int    // the value is 0.digits times 10^exp
}

// ParseNumber parses a decimal number such as "-1.50e3".
func ParseNumber(s string) (Number, error) {
	if s == "" {
		return Number{}, errorf("The parameter cannot be converted to a numeric value")
	}
	bad := func() (Number, error) {
		return Number{}, errorf("The parameter cannot be converted to a numeric value: %s", s)
	}
	rest := s
	neg := rest[0] == '-'
	if neg || rest[0] == '+' {
		rest = rest[1:]
	}
	mantissa, exponent, hasExp := cutExponent(rest)
	whole, frac, _ := strings.Cut(mantissa, ".")
	if whole+frac == "" || !allDigits(whole) || !allDigits(frac) {
		return bad()
	}
	exp := 0
	if hasExp {
		var ok bool
		if exp, ok = parseExponent(exponent); !ok {
			return bad()
		}
	}
	return newNumber(neg, whole+frac, len(whole)+exp)
}

func cutExponent(s string) (mantissa, exponent string, ok bool) {
	i := strings.IndexAny(s, "eE")
	if i < 0 {
		return s, "", false
	}
	return s[:i], s[i+1:], true
}

// parseExponent parses a signed exponent. It clamps huge values instead of rejecting them, so that the range check in
// newNumber can report the appropriate overflow or underflow error.
func parseExponent(s string) (int, bool) {
	digits := strings.TrimLeft(s, "+-")
	if digits == "" || !allDigits(digits) || len(s)-len(digits) > 1 {
		return 0, false
	}
	n, err := strconv.Atoi(digits)
	if err != nil || n > 1_000_000 {
		n = 1_000_000
	}
	if s[0] == '-' {
		n = -n
	}
	return n, true
}

func allDigits(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < '0' || r > '9' })
}

// newNumber returns the normalized form of 0.digits times 10^exp, or an error if it exceeds DynamoDB's limits.
func newNumber(neg bool, digits string, exp int) (Number, error) {
	trimmed := strings.TrimLeft(digits, "0")
	exp -= len(digits) - len(trimmed)
	trimmed = strings.TrimRight(trimmed, "0")
	switch {
	case trimmed == "":
		return Number{}, nil
	case exp-1 > maxExponent:
		return Number{}, overflowError()
	case exp-1 < minExponent:
		return Number{}, errorf(
			"Number underflow. Attempting to store a number with magnitude smaller than supported range")
	case len(trimmed) > maxDigits:
		return Number{}, errorf("Attempting to store more than 38 significant digits in a Number")
	}
	return Number{neg: neg, digits: trimmed, exp: exp}, nil
}

func overflowError() error {
	return errorf("Number overflow. Attempting to store a number with magnitude larger than supported range")
}

// String formats the number without an exponent, as DynamoDB does.
func (n Number) String() string {
	if n.digits == "" {
		return "0"
	}
	var b strings.Builder
	if n.neg {
		b.WriteByte('-')
	}
	switch {
	case n.exp <= 0:
		b.WriteString("0." + strings.Repeat("0", -n.exp) + n.digits)
	case n.exp >= len(n.digits):
		b.WriteString(n.digits + strings.Repeat("0", n.exp-len(n.digits)))
	default:
		b.WriteString(n.digits[:n.exp] + "." + n.digits[n.exp:])
	}
	return b.String()
}

// Cmp returns -1, 0 or +1 depending on whether n is less than, equal to or greater than o.
func (n Number) Cmp(o Number) int {
	return strings.Compare(n.orderPreservingEncoding(), o.orderPreservingEncoding())
}

// Add returns n + o, or an error if the sum cannot be represented. Like DynamoDB, it reports a sum with too many
// significant digits as an overflow.
func (n Number) Add(o Number) (Number, error) {
	scale := min(n.exp-len(n.digits), o.exp-len(o.digits))
	sum := new(big.Int).Add(n.toScaledBigInt(scale), o.toScaledBigInt(scale))
	digits := new(big.Int).Abs(sum).String()
	if len(strings.TrimRight(digits, "0")) > maxDigits {
		return Number{}, overflowError()
	}
	return newNumber(sum.Sign() < 0, digits, len(digits)+scale)
}

// Sub returns n - o, or an error if the difference cannot be represented.
func (n Number) Sub(o Number) (Number, error) {
	o.neg = !o.neg && o.digits != ""
	return n.Add(o)
}

func (n Number) toScaledBigInt(scale int) *big.Int {
	if n.digits == "" {
		return new(big.Int)
	}
	v, _ := new(big.Int).SetString(n.digits+strings.Repeat("0", n.exp-len(n.digits)-scale), 10)
	if n.neg {
		v.Neg(v)
	}
	return v
}

// Int64 converts n to an int64. It returns false if n is not an integer or is out of range.
func (n Number) Int64() (int64, bool) {
	v, err := strconv.ParseInt(n.String(), 10, 64)
	return v, err == nil
}

// orderPreservingEncoding encodes n as a string whose byte order matches numeric order.
func (n Number) orderPreservingEncoding() string {
	if n.digits == "" {
		return "\x01"
	}
	biased := n.exp + 1000
	if !n.neg {
		return "\x02" + string([]byte{byte(biased >> 8), byte(biased)}) + n.digits
	}
	key := make([]byte, 0, len(n.digits)+4)
	key = append(key, 0, ^byte(biased>>8), ^byte(biased))
	for i := range len(n.digits) {
		key = append(key, ^n.digits[i])
	}
	// The terminator makes -1.2 sort after -1.23, even though its digits are a prefix of the other number's.
	return string(append(key, 0xff))
}

// billedBytes returns the size of n under DynamoDB's rules: one byte per pair of digits (paired outward from the
// decimal point), one byte for the exponent, and one more if n is negative.
func (n Number) billedBytes() int {
	if n.digits == "" {
		return 1
	}
	size := 1 + (len(n.digits)+1)/2
	if len(n.digits)%2 == 0 && n.exp%2 != 0 {
		size++
	}
	if n.neg {
		size++
	}
	return size
}
