package expr

import (
	"strings"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// KeyAttr describes a key attribute of the table or index being queried. For the sort key, an empty Name means that
// there is none.
type KeyAttr struct {
	Name string
	Kind attr.Kind
}

// KeyCondition is a parsed KeyConditionExpression.
type KeyCondition struct {
	Hash attr.Value
	Sort *SortKeyCondition // nil matches the whole partition
}

// SortKeyCondition is a condition on the sort key. Op is =, <, <=, >, >=, BETWEEN or begins_with. Values has two
// elements for BETWEEN and one for the other operators.
type SortKeyCondition struct {
	Op     string
	Values []attr.Value
}

// Match reports whether an encoded sort key satisfies the condition. The matching keys form a contiguous range.
func (c *SortKeyCondition) Match(key string) bool {
	if c == nil {
		return true
	}
	v := c.Values[0].OrderPreservingEncoding()
	switch c.Op {
	case "=":
		return key == v
	case "<":
		return key < v
	case "<=":
		return key <= v
	case ">":
		return key > v
	case ">=":
		return key >= v
	case "BETWEEN":
		return key >= v && key <= c.Values[1].OrderPreservingEncoding()
	default:
		return strings.HasPrefix(key, v)
	}
}

// LowerBound returns an encoded sort key below which no key can match.
func (c *SortKeyCondition) LowerBound() string {
	if c == nil || c.Op[0] == '<' {
		return ""
	}
	return c.Values[0].OrderPreservingEncoding()
}

// UpperBound returns an encoded sort key above which no key can match. ok is false if the condition has no explicit
// upper bound.
func (c *SortKeyCondition) UpperBound() (high string, ok bool) {
	switch {
	case c == nil || c.Op[0] == '>' || c.Op == fnBeginsWith:
		return "", false
	case c.Op == "BETWEEN":
		return c.Values[1].OrderPreservingEncoding(), true
	default:
		return c.Values[0].OrderPreservingEncoding(), true
	}
}

// keyComparison is one comparison in a key condition, normalized so that the attribute is on the left.
type keyComparison struct {
	name string
	SortKeyCondition
}

// ParseKeyCondition parses a KeyConditionExpression and validates it against the given hash and sort keys.
func (p *Placeholders) ParseKeyCondition(text string, hash, sort KeyAttr) (KeyCondition, error) {
	var k KeyCondition
	cond, err := p.ParseCondition("KeyConditionExpression", text)
	if err != nil {
		return k, err
	}
	terms, err := keyComparisons(cond, nil)
	if err != nil {
		return k, err
	}
	if len(terms) > 2 {
		return k, errorf("Conditions can be of length 1 or 2 only")
	}
	byName := map[string]keyComparison{}
	for _, t := range terms {
		if _, twice := byName[t.name]; twice {
			return k, errorf("KeyConditionExpressions must only contain one condition per key")
		}
		byName[t.name] = t
	}
	h, ok := byName[hash.Name]
	switch {
	case !ok:
		return k, errorf("Query condition missed key schema element: %s", hash.Name)
	case h.Op != "=":
		return k, errorf("Query key condition not supported")
	}
	if err := h.checkKind(hash.Kind); err != nil {
		return k, err
	}
	k.Hash = h.Values[0]
	if len(terms) == 1 {
		return k, nil
	}
	t, ok := byName[sort.Name]
	if !ok || sort.Name == "" {
		if sort.Name == "" {
			return k, errorf("Query key condition not supported")
		}
		return k, errorf("Query condition missed key schema element: %s", sort.Name)
	}
	k.Sort = &t.SortKeyCondition
	return k, t.checkKind(sort.Kind)
}

func (c keyComparison) checkKind(kind attr.Kind) error {
	for _, v := range c.Values {
		if v.Kind != kind {
			return errorf(
				"One or more parameter values were invalid: Condition parameter type does not match schema type")
		}
		if v.Kind != attr.KindN && v.Str == "" && c.Op != fnBeginsWith {
			return errorf("One or more parameter values are not valid. "+
				"The AttributeValue for a key attribute cannot contain an empty %s value. Key: %s",
				strings.ToLower(typeName(v.Kind)), c.name)
		}
	}
	if c.Op == fnBeginsWith && kind == attr.KindN {
		return errorf("Invalid KeyConditionExpression: %s", wrongTypeError(fnBeginsWith, "N"))
	}
	return nil
}

func keyComparisons(cond Condition, terms []keyComparison) ([]keyComparison, error) {
	switch c := cond.(type) {
	case And:
		terms, err := keyComparisons(c.X, terms)
		if err != nil {
			return nil, err
		}
		return keyComparisons(c.Y, terms)
	case Comparison:
		if c.Op == "<>" {
			return nil, keyOperatorError(c.Op)
		}
		if _, ok := c.X.(Literal); ok {
			return appendKeyComparison(terms, flipOperator(c.Op), c.Y, c.X)
		}
		return appendKeyComparison(terms, c.Op, c.X, c.Y)
	case Between:
		return appendKeyComparison(terms, "BETWEEN", c.X, c.Lo, c.Hi)
	case ConditionFunction:
		if c.Name != fnBeginsWith {
			return nil, keyOperatorError(c.Name)
		}
		return appendKeyComparison(terms, c.Name, c.Args[0], c.Args[1])
	case Or:
		return nil, keyOperatorError("OR")
	case Not:
		return nil, keyOperatorError("NOT")
	default:
		return nil, keyOperatorError("IN")
	}
}

func keyOperatorError(op string) error {
	return errorf("Invalid operator used in KeyConditionExpression: %s", op)
}

func flipOperator(op string) string {
	return strings.NewReplacer("<", ">", ">", "<").Replace(op)
}

func appendKeyComparison(terms []keyComparison, op string, key Operand, values ...Operand) ([]keyComparison, error) {
	path, ok := key.(Path)
	if !ok {
		if _, isSize := key.(SizeFunction); isSize {
			return nil, errorf("KeyConditionExpressions cannot contain nested operations")
		}
		return nil, errorf("Invalid condition in KeyConditionExpression: No key attribute specified")
	}
	if len(path) > 1 {
		return nil, errorf("KeyConditionExpressions cannot have conditions on nested attributes")
	}
	t := keyComparison{name: path[0].Name, SortKeyCondition: SortKeyCondition{Op: op}}
	for _, v := range values {
		l, ok := v.(Literal)
		if !ok {
			if _, isPath := v.(Path); isPath {
				return nil, errorf(
					"Invalid condition in KeyConditionExpression: Multiple attribute names used in one condition")
			}
			return nil, errorf("KeyConditionExpressions cannot contain nested operations")
		}
		t.Values = append(t.Values, l.Val)
	}
	return append(terms, t), nil
}
