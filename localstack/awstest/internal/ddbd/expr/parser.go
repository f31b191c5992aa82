package expr

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// Expression limits, from
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/Constraints.html
const (
	maxSize       = 4096
	maxOperators  = 300
	maxInOperands = 100
	maxPathDepth  = attr.MaxDepth
)

// errorPriority ranks errors. If an expression has several errors, DynamoDB reports the one with the lowest value.
type errorPriority uint8

const (
	priorityRedundantParens errorPriority = iota
	priorityUnknownFunction
	priorityMisusedFunction
	priorityReservedWord
	priorityRepeatedClause
	priorityUndefinedPlaceholder
	priorityConflictingPaths
	priorityInvalidOperands
	priorityIdenticalOperands
	priorityWrongOperandType
	priorityLimitExceeded
	numPriorities
)

// parser is a recursive-descent parser for DynamoDB expressions. It stops at the first syntax error: syntaxError skips
// to the end of the input, which makes every parse method return.
type parser struct {
	params           *Placeholders
	text             string
	tokens           []token
	pos              int
	operators        int
	err              error
	errorsByPriority [numPriorities]string
}

// newParser returns a parser for text, or an error if text is blank or too long.
func (p *Placeholders) newParser(text string) (*parser, error) {
	switch {
	case strings.TrimSpace(text) == "":
		return nil, errorf("The expression can not be empty;")
	case len(text) > maxSize:
		return nil, errorf("Expression size has exceeded the maximum allowed size; expression size: %d", len(text))
	}
	return &parser{params: p, text: text, tokens: tokenize(text)}, nil
}

// finish returns the error to report for the expression, if any. Syntax errors, including unconsumed tokens, take
// precedence, followed by the operator limit and then the recorded errors in priority order.
func (p *parser) finish() error {
	if p.peek().kind != tokEOF {
		p.syntaxError()
	}
	if p.err != nil {
		return p.err
	}
	if p.operators > maxOperators {
		return errorf("The expression contains too many operators and functions; number: %d", p.operators)
	}
	for _, message := range p.errorsByPriority {
		if message != "" {
			return &ValidationError{Message: message}
		}
	}
	return nil
}

// invalidParameterError prefixes the message of err with the name of the request parameter.
func invalidParameterError(parameter string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("Invalid %s: %s", parameter, err.Error())
}

func (p *parser) recordError(priority errorPriority, err error) {
	if err != nil && p.errorsByPriority[priority] == "" {
		p.errorsByPriority[priority] = err.Error()
	}
}

func (p *parser) peek() token { return p.tokens[p.pos] }

func (p *parser) next() token {
	t := p.tokens[p.pos]
	if t.kind != tokEOF {
		p.pos++
	}
	return t
}

// accept consumes the next token if it is punct, and reports whether it did.
func (p *parser) accept(punct string) bool {
	if p.peek().isPunct(punct) {
		p.next()
		return true
	}
	return false
}

func (p *parser) acceptKeyword(word string) bool {
	if p.peek().isKeyword(word) {
		p.next()
		return true
	}
	return false
}

func (p *parser) expect(punct string) {
	if !p.accept(punct) {
		p.syntaxError()
	}
}

// syntaxError records a syntax error at the next token, quoting the surrounding text, and skips to the end of the
// input.
func (p *parser) syntaxError() {
	if p.err == nil {
		t := p.peek()
		near := p.text[p.tokens[max(p.pos-1, 0)].start:p.tokens[min(p.pos+1, len(p.tokens)-1)].end]
		p.err = errorf("Syntax error; token: \"%s\", near: \"%s\"", t.text, strings.TrimSpace(near))
	}
	p.pos = len(p.tokens) - 1
}

// parsePath parses name(.name|[index])*.
func (p *parser) parsePath() Path {
	path := Path{p.parseName()}
	for p.err == nil {
		switch {
		case p.accept("."):
			path = append(path, p.parseName())
		case p.accept("["):
			path = append(path, p.parseIndex())
			p.expect("]")
		default:
			if len(path) > maxPathDepth {
				p.recordError(priorityLimitExceeded,
					errorf("The document path has too many nesting elements; nesting levels: %d",
						len(path)))
			}
			return path
		}
	}
	return path
}

func (p *parser) parseName() PathElement {
	switch t := p.peek(); {
	case t.kind == tokName:
		p.next()
		name, ok := p.params.names[t.text]
		if !ok {
			p.recordError(priorityUndefinedPlaceholder, errorf(
				"An expression attribute name used in the document path is not defined; attribute name: %s", t.text))
		}
		p.params.usedNames[t.text] = true
		return PathElement{Name: name}
	case t.kind == tokWord && !isGrammarKeyword(t):
		p.next()
		if isReservedWord(t.text) {
			p.recordError(priorityReservedWord,
				errorf("Attribute name is a reserved keyword; reserved keyword: %s", t.text))
		}
		return PathElement{Name: t.text}
	default:
		p.syntaxError()
		return PathElement{}
	}
}

func (p *parser) parseIndex() PathElement {
	t := p.peek()
	if t.kind != tokIndex {
		p.syntaxError()
		return PathElement{}
	}
	p.next()
	n, err := strconv.ParseUint(t.text, 10, 31)
	if err != nil {
		p.recordError(priorityLimitExceeded,
			errorf("List index is not within the allowable range; index: [%s]", t.text))
	}
	return PathElement{Index: int(n)}
}

// parseLiteral parses a :value placeholder. The caller must have checked that the next token is one.
func (p *parser) parseLiteral() Literal {
	t := p.next()
	v, ok := p.params.values[t.text]
	if !ok {
		p.recordError(priorityUndefinedPlaceholder,
			errorf("An expression attribute value used in expression is not defined; attribute value: %s", t.text))
	}
	p.params.usedValues[t.text] = true
	return Literal{Val: v}
}

// isGrammarKeyword reports whether t is a keyword of the condition grammar. Using one as an attribute name is a syntax
// error, whereas other reserved words cause a "reserved keyword" error.
func isGrammarKeyword(t token) bool {
	return slices.ContainsFunc([]string{"AND", "OR", "NOT", "IN", "BETWEEN"}, t.isKeyword)
}

type tokenKind uint8

const (
	tokEOF tokenKind = iota
	tokWord
	tokName  // #name
	tokValue // :value
	tokIndex
	tokPunct
	tokBad
)

// token is a lexical token. It records its position so that error messages can quote the surrounding text.
type token struct {
	kind       tokenKind
	text       string
	start, end int
}

func (t token) isPunct(s string) bool { return t.kind == tokPunct && t.text == s }

// isKeyword reports whether t is the keyword s, ignoring case.
func (t token) isKeyword(s string) bool { return t.kind == tokWord && strings.EqualFold(t.text, s) }

func tokenize(text string) []token {
	var tokens []token
	for pos := 0; ; {
		for pos < len(text) && strings.IndexByte(" \t\r\n", text[pos]) >= 0 {
			pos++
		}
		if pos == len(text) {
			return append(tokens, token{tokEOF, "<EOF>", pos, pos})
		}
		kind, n := scanToken(text[pos:])
		tokens = append(tokens, token{kind, text[pos : pos+n], pos, pos + n})
		pos += n
	}
}

// scanToken returns the kind and length of the token at the start of s. A bare word cannot begin with an underscore or
// a digit, but a placeholder name after # or : can.
func scanToken(s string) (tokenKind, int) {
	switch c := s[0]; {
	case isLetter(c):
		return tokWord, 1 + countWhile(s[1:], isWordPart)
	case isDigit(c):
		return tokIndex, countWhile(s, isDigit)
	case c == '#' || c == ':':
		n := countWhile(s[1:], isWordPart)
		if n == 0 {
			return tokBad, 1
		}
		if c == '#' {
			return tokName, n + 1
		}
		return tokValue, n + 1
	case strings.HasPrefix(s, "<>"), strings.HasPrefix(s, "<="), strings.HasPrefix(s, ">="):
		return tokPunct, 2
	case strings.IndexByte("()[],.=<>+-", c) >= 0:
		return tokPunct, 1
	default:
		return tokBad, 1
	}
}

func countWhile(s string, ok func(byte) bool) int {
	n := 0
	for n < len(s) && ok(s[n]) {
		n++
	}
	return n
}

func isLetter(c byte) bool { return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' }

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isWordPart(c byte) bool { return isLetter(c) || isDigit(c) || c == '_' }

// ValidationError is an error that is returned to the client as a ValidationException.
type ValidationError struct{ Message string }

// Error returns the message without a prefix, because it is sent to clients verbatim.
func (e *ValidationError) Error() string { return e.Message }

func errorf(format string, args ...any) error {
	return &ValidationError{Message: fmt.Sprintf(format, args...)}
}

// Placeholders holds the expression attribute names and values of a single request. Its parse methods track which ones
// are used, so that [Placeholders.CheckAllUsed] can reject the rest. It is not safe for concurrent use.
type Placeholders struct {
	names      map[string]string
	values     map[string]attr.Value
	usedNames  map[string]bool
	usedValues map[string]bool
}

// NewPlaceholders returns the placeholders of a request after validating their syntax. A nil map means that the
// parameter was omitted. An empty map is an error, as it is in DynamoDB.
func NewPlaceholders(names map[string]string, values map[string]attr.Value) (*Placeholders, error) {
	if names != nil && len(names) == 0 {
		return nil, errorf("ExpressionAttributeNames must not be empty")
	}
	if values != nil && len(values) == 0 {
		return nil, errorf("ExpressionAttributeValues must not be empty")
	}
	for _, key := range slices.Sorted(maps.Keys(names)) {
		if !isPlaceholder(key, '#') {
			return nil, errorf("ExpressionAttributeNames contains invalid key: Syntax error; key: %q", key)
		}
		if names[key] == "" {
			return nil, errorf("ExpressionAttributeNames contains invalid value: Empty attribute name for key %s", key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if !isPlaceholder(key, ':') {
			return nil, errorf("ExpressionAttributeValues contains invalid key: Syntax error; key: %q", key)
		}
	}
	return &Placeholders{
		names: names, values: values,
		usedNames: map[string]bool{}, usedValues: map[string]bool{},
	}, nil
}

func isPlaceholder(key string, prefix byte) bool {
	return len(key) > 1 && key[0] == prefix && countWhile(key[1:], isWordPart) == len(key)-1
}

// CheckAllUsed rejects placeholders that no parsed expression used.
func (p *Placeholders) CheckAllUsed() error {
	if keys := unusedPlaceholders(p.names, p.usedNames); keys != "" {
		return errorf("Value provided in ExpressionAttributeNames unused in expressions: keys: {%s}", keys)
	}
	if keys := unusedPlaceholders(p.values, p.usedValues); keys != "" {
		return errorf("Value provided in ExpressionAttributeValues unused in expressions: keys: {%s}", keys)
	}
	return nil
}

func unusedPlaceholders[V any](given map[string]V, used map[string]bool) string {
	var keys []string
	for _, key := range slices.Sorted(maps.Keys(given)) {
		if !used[key] {
			keys = append(keys, key)
		}
	}
	return strings.Join(keys, ", ")
}
