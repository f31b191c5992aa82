package expr

import (
	"encoding/json"
	"slices"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// This file validates the functions and operands of an expression during parsing, using DynamoDB's own error messages.
// Each error is recorded with a priority, which determines which one is reported if there are several.

// Names of the condition functions.
const (
	fnExists     = "attribute_exists"
	fnNotExists  = "attribute_not_exists"
	fnType       = "attribute_type"
	fnBeginsWith = "begins_with"
	fnContains   = "contains"
	fnSize       = "size"
)

// Names of the update functions.
const (
	fnIfNotExists = "if_not_exists"
	fnListAppend  = "list_append"
)

func isConditionFunction(name string) bool {
	return slices.Contains([]string{fnExists, fnNotExists, fnType, fnBeginsWith, fnContains, fnSize}, name)
}

func isUpdateFunction(name string) bool { return name == fnIfNotExists || name == fnListAppend }

// checkFunction validates a function call in a condition and records any errors. It returns false if the name or the
// number of arguments is wrong, in which case no node can be built for the call.
func (p *parser) checkFunction(name string, args []Operand) bool {
	want := 2
	switch {
	case name == fnExists || name == fnNotExists || name == fnSize:
		want = 1
	case isUpdateFunction(name):
		p.recordError(priorityMisusedFunction,
			errorf("The function is not allowed in a condition expression; function: %s", name))
		return false
	case !isConditionFunction(name):
		p.recordError(priorityUnknownFunction, errorf("Invalid function name; function: %s", name))
		return false
	}
	if len(args) != want {
		p.recordError(priorityInvalidOperands, operandCountError(name, len(args)))
		return false
	}
	if want == 2 {
		p.checkDistinctOperands(name, args[0], args[1])
	}
	p.checkArguments(name, args)
	return true
}

func operandCountError(name string, n int) error {
	return errorf("Incorrect number of operands for operator or function; operator or function: %s, "+
		"number of operands: %d", name, n)
}

func (p *parser) checkArguments(name string, args []Operand) {
	switch name {
	case fnExists, fnNotExists:
		if _, ok := args[0].(Path); !ok {
			p.recordError(priorityWrongOperandType, requiresPathError(name))
		}
	case fnBeginsWith:
		for _, arg := range args {
			if k := staticOperandType(arg); k != attr.KindNone && k != attr.KindS && k != attr.KindB {
				p.recordError(priorityWrongOperandType, wrongTypeError(name, k.String()))
			}
		}
	case fnSize:
		switch k := staticOperandType(args[0]); k {
		case attr.KindN, attr.KindBOOL, attr.KindNULL:
			p.recordError(priorityWrongOperandType, wrongTypeError(name, k.String()))
		}
	case fnType:
		p.checkTypeName(args[1])
	}
}

func (p *parser) checkTypeName(arg Operand) {
	l, ok := arg.(Literal)
	switch {
	case !ok:
		p.recordError(priorityWrongOperandType, wrongTypeError(fnType, "{NS,SS,L,BS,N,M,B,BOOL,NULL,S}"))
	case l.Val.Exists() && l.Val.Kind != attr.KindS:
		p.recordError(priorityWrongOperandType, wrongTypeError(fnType, l.Val.Kind.String()))
	case l.Val.Exists() && attr.ParseKind(l.Val.Str) == attr.KindNone:
		p.recordError(priorityWrongOperandType, errorf(
			"Invalid attribute type name found; type: %s, valid types: {B,NULL,SS,BOOL,L,BS,N,NS,S,M}", l.Val.Str))
	}
}

func requiresPathError(name string) error {
	return errorf("Operator or function requires a document path; operator or function: %s", name)
}

func wrongTypeError(name, kind string) error {
	return errorf("Incorrect operand type for operator or function; operator or function: %s, operand type: %s",
		name, kind)
}

// staticOperandType returns the type of o if it is known at parse time, and KindNone otherwise.
func staticOperandType(o Operand) attr.Kind {
	switch o := o.(type) {
	case Literal:
		return o.Val.Kind
	case SizeFunction, Arithmetic:
		return attr.KindN
	case ListAppend:
		return attr.KindL
	default:
		return attr.KindNone
	}
}

// checkOrderableTypes rejects literals whose types cannot be ordered.
func (p *parser) checkOrderableTypes(op string, operands ...Operand) {
	for _, o := range operands {
		switch k := staticOperandType(o); k {
		case attr.KindNone, attr.KindS, attr.KindN, attr.KindB:
		default:
			p.recordError(priorityWrongOperandType,
				errorf("Incorrect operand type for operator or function; operator: %s, "+
					"operand type: %s",
					op, k))
		}
	}
}

func (p *parser) checkDistinctOperands(op string, x, y Operand) {
	a, okA := x.(Path)
	b, okB := y.(Path)
	if okA && okB && p.err == nil && slices.Equal(a, b) {
		p.recordError(priorityIdenticalOperands, errorf(
			"The first operand must be distinct from the remaining operands for this operator or function; "+
				"operator: %s, first operand: %s", op, a))
	}
}

func (p *parser) checkBetweenBounds(lo, hi Operand) {
	a, okA := lo.(Literal)
	b, okB := hi.(Literal)
	if !okA || !okB || !a.Val.Exists() || !b.Val.Exists() {
		return
	}
	problem := ""
	if a.Val.Kind != b.Val.Kind {
		problem = "same data type for lower and upper bounds"
	} else if order, ok := a.Val.Compare(b.Val); ok && order > 0 {
		problem = "upper bound to be greater than or equal to lower bound"
	}
	if problem != "" {
		p.recordError(priorityWrongOperandType, errorf("The BETWEEN operator requires %s; lower bound operand: "+
			"AttributeValue: %s, upper bound operand: AttributeValue: %s",
			problem, formatValue(a.Val), formatValue(b.Val)))
	}
}

// formatValue formats v as it appears in DynamoDB's error messages, for example {S:text}.
func formatValue(v attr.Value) string {
	b, _ := json.Marshal(v) // marshaling a Value cannot fail
	out := make([]byte, 0, len(b))
	for _, c := range b {
		if c != '"' {
			out = append(out, c)
		}
	}
	return string(out)
}
