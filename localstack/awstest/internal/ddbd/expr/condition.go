package expr

import (
	"slices"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// ParseCondition parses a ConditionExpression or FilterExpression. parameter is the name of the request parameter, for
// use in error messages.
func (p *Placeholders) ParseCondition(parameter, text string) (Condition, error) {
	ps, err := p.newParser(text)
	if err != nil {
		return nil, invalidParameterError(parameter, err)
	}
	cond := ps.asCondition(ps.parseOr())
	if err := ps.finish(); err != nil {
		return nil, invalidParameterError(parameter, err)
	}
	return cond, nil
}

// conditionOrOperand is a parsed node that may be either a condition or an operand, since the parser cannot tell which
// one to expect inside parentheses until it sees what follows them. parens records whether the node is parenthesized,
// so that redundant parentheses can be rejected.
type conditionOrOperand struct {
	cond    Condition
	operand Operand
	parens  bool
}

// asCondition returns n as a condition. It records an error if n is an operand.
func (p *parser) asCondition(n conditionOrOperand) Condition {
	if n.cond == nil {
		if _, ok := n.operand.(SizeFunction); ok {
			p.recordError(priorityMisusedFunction, misusedFunctionError("size"))
		} else {
			p.syntaxError()
		}
		return Not{}
	}
	return n.cond
}

// asOperand returns n as an operand. It records an error if n is a condition.
func (p *parser) asOperand(n conditionOrOperand) Operand {
	if n.operand == nil {
		if f, ok := n.cond.(ConditionFunction); ok {
			p.recordError(priorityMisusedFunction, misusedFunctionError(f.Name))
		} else {
			p.syntaxError()
		}
		return Literal{}
	}
	return n.operand
}

func misusedFunctionError(function string) error {
	return errorf("The function is not allowed to be used this way in an expression; function: %s", function)
}

func (p *parser) parseOr() conditionOrOperand {
	n := p.parseAnd()
	for p.acceptKeyword("OR") {
		p.operators++
		x := p.asCondition(n)
		n = conditionOrOperand{cond: Or{x, p.asCondition(p.parseAnd())}}
	}
	return n
}

func (p *parser) parseAnd() conditionOrOperand {
	n := p.parseNot()
	for p.acceptKeyword("AND") {
		p.operators++
		x := p.asCondition(n)
		n = conditionOrOperand{cond: And{x, p.asCondition(p.parseNot())}}
	}
	return n
}

func (p *parser) parseNot() conditionOrOperand {
	if p.acceptKeyword("NOT") {
		p.operators++
		return conditionOrOperand{cond: Not{p.asCondition(p.parseNot())}}
	}
	return p.parsePredicate()
}

func (p *parser) parsePredicate() conditionOrOperand {
	n := p.parsePrimary()
	t := p.peek()
	switch {
	case t.kind == tokPunct && isComparator(t.text):
		return p.parseComparison(n)
	case t.isKeyword("BETWEEN"):
		return p.parseBetween(n)
	case t.isKeyword("IN"):
		return p.parseIn(n)
	default:
		return n
	}
}

func isComparator(s string) bool {
	switch s {
	case "=", "<>", "<", "<=", ">", ">=":
		return true
	default:
		return false
	}
}

func (p *parser) parseComparison(n conditionOrOperand) conditionOrOperand {
	x := p.asOperand(n)
	op := p.next().text
	y := p.asOperand(p.parsePrimary())
	p.operators++
	p.checkDistinctOperands(op, x, y)
	if op != "=" && op != "<>" {
		p.checkOrderableTypes(op, x, y)
	}
	return conditionOrOperand{cond: Comparison{op, x, y}}
}

func (p *parser) parseBetween(n conditionOrOperand) conditionOrOperand {
	x := p.asOperand(n)
	p.next()
	lo := p.asOperand(p.parsePrimary())
	if !p.acceptKeyword("AND") {
		p.syntaxError()
	}
	hi := p.asOperand(p.parsePrimary())
	p.operators++
	p.checkOrderableTypes("BETWEEN", x, lo, hi)
	p.checkBetweenBounds(lo, hi)
	return conditionOrOperand{cond: Between{x, lo, hi}}
}

func (p *parser) parseIn(n conditionOrOperand) conditionOrOperand {
	x := p.asOperand(n)
	p.next()
	p.expect("(")
	list := p.parseArguments()
	p.operators++
	if len(list) > maxInOperands {
		p.recordError(priorityLimitExceeded,
			errorf("The IN operator is provided with too many operands; number of operands: %d",
				len(list)))
	}
	return conditionOrOperand{cond: In{x, list}}
}

// parseArguments parses comma-separated operands up to and including the closing parenthesis.
func (p *parser) parseArguments() []Operand {
	args := []Operand{p.asOperand(p.parsePrimary())}
	for p.accept(",") {
		args = append(args, p.asOperand(p.parsePrimary()))
	}
	p.expect(")")
	return args
}

func (p *parser) parsePrimary() conditionOrOperand {
	t := p.peek()
	switch {
	case t.isPunct("("):
		p.next()
		n := p.parseOr()
		p.expect(")")
		if n.parens {
			p.recordError(priorityRedundantParens, errorf("The expression has redundant parentheses;"))
		}
		n.parens = true
		return n
	case t.kind == tokValue:
		return conditionOrOperand{operand: p.parseLiteral()}
	case t.kind == tokWord && !isGrammarKeyword(t) && p.tokens[p.pos+1].isPunct("("):
		return p.parseFunction()
	default:
		return conditionOrOperand{operand: p.parsePath()}
	}
}

func (p *parser) parseFunction() conditionOrOperand {
	name := p.next().text
	p.next()
	args := p.parseArguments()
	p.operators++
	if p.err != nil || !p.checkFunction(name, args) {
		// An error has been recorded, so this placeholder node is never evaluated.
		return conditionOrOperand{cond: ConditionFunction{Name: name}, operand: Literal{}}
	}
	if name == fnSize {
		return conditionOrOperand{operand: SizeFunction{args[0]}}
	}
	return conditionOrOperand{cond: ConditionFunction{Name: name, Args: args}}
}

// Operand is an input to a comparison or assignment: a [Path], [Literal] or [SizeFunction] or, in updates, an
// [Arithmetic], [IfNotExists] or [ListAppend]. Its Value method returns the zero [attr.Value] if the attribute is
// absent.
type Operand interface {
	Value(item attr.Item) (attr.Value, error)
}

// Condition is a parsed condition or filter.
type Condition interface {
	Eval(item attr.Item) bool
}

// Literal is a constant supplied through a placeholder such as :value.
type Literal struct{ Val attr.Value }

// Value returns the literal's value and ignores the item.
func (l Literal) Value(attr.Item) (attr.Value, error) { return l.Val, nil }

// SizeFunction is a call to DynamoDB's size function.
type SizeFunction struct{ Of Operand }

// Value returns the size of the operand. If the operand has no size, it returns the zero Value, which comparisons treat
// as an absent attribute.
func (s SizeFunction) Value(item attr.Item) (attr.Value, error) {
	v, err := s.Of.Value(item)
	if n, ok := v.Length(); ok {
		return attr.Int(n), err
	}
	return attr.Value{}, err
}

type (
	// And is X AND Y.
	And struct{ X, Y Condition }
	// Or is X OR Y.
	Or struct{ X, Y Condition }
	// Not is NOT X.
	Not struct{ X Condition }
	// Comparison is X Op Y, where Op is =, <>, <, <=, > or >=.
	Comparison struct {
		Op   string
		X, Y Operand
	}
	// Between is X BETWEEN Lo AND Hi. Both bounds are inclusive.
	Between struct{ X, Lo, Hi Operand }
	// In is X IN (List...).
	In struct {
		X    Operand
		List []Operand
	}
	// ConditionFunction is a call to a condition function such as attribute_exists.
	ConditionFunction struct {
		Name string
		Args []Operand
	}
)

// Eval implements [Condition].
func (a And) Eval(item attr.Item) bool { return a.X.Eval(item) && a.Y.Eval(item) }

// Eval implements [Condition].
func (o Or) Eval(item attr.Item) bool { return o.X.Eval(item) || o.Y.Eval(item) }

// Eval implements [Condition].
func (n Not) Eval(item attr.Item) bool { return !n.X.Eval(item) }

// Eval compares the two operands. If either is absent or their types differ, <> is true and every other comparison is
// false.
func (c Comparison) Eval(item attr.Item) bool {
	x, y := evalOperand(c.X, item), evalOperand(c.Y, item)
	equal := x.Exists() && y.Exists() && x.Equal(y)
	order, ok := x.Compare(y)
	switch c.Op {
	case "=":
		return equal
	case "<>":
		return !equal
	case "<":
		return ok && order < 0
	case "<=":
		return ok && order <= 0
	case ">":
		return ok && order > 0
	default:
		return ok && order >= 0
	}
}

// Eval implements [Condition].
func (b Between) Eval(item attr.Item) bool {
	x := evalOperand(b.X, item)
	lo, okLo := x.Compare(evalOperand(b.Lo, item))
	hi, okHi := x.Compare(evalOperand(b.Hi, item))
	return okLo && okHi && lo >= 0 && hi <= 0
}

// Eval implements [Condition].
func (in In) Eval(item attr.Item) bool {
	x := evalOperand(in.X, item)
	return x.Exists() && slices.ContainsFunc(in.List, func(o Operand) bool { return x.Equal(evalOperand(o, item)) })
}

// Eval implements [Condition].
func (c ConditionFunction) Eval(item attr.Item) bool {
	x := evalOperand(c.Args[0], item)
	switch c.Name {
	case fnExists:
		return x.Exists()
	case fnNotExists:
		return !x.Exists()
	}
	y := evalOperand(c.Args[1], item)
	switch c.Name {
	case fnType:
		return x.Exists() && x.Kind.String() == y.Str
	case fnContains:
		return x.Contains(y)
	default:
		return beginsWith(x, y)
	}
}

func beginsWith(x, y attr.Value) bool {
	isText := x.Kind == attr.KindS || x.Kind == attr.KindB
	return isText && x.Kind == y.Kind && len(x.Str) >= len(y.Str) && x.Str[:len(y.Str)] == y.Str
}

// evalOperand evaluates an operand that cannot fail, such as a literal or any other operand of a condition.
func evalOperand(o Operand, item attr.Item) attr.Value {
	v, _ := o.Value(item)
	return v
}
