package expr

import (
	"slices"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// UpdateAction is one action of an update expression. Value is the right-hand side of a SET, ADD or DELETE action, and
// is nil for REMOVE.
type UpdateAction struct {
	Path  Path
	Value Operand
}

// Update is a parsed update expression.
type Update struct {
	Set, Remove, Add, Delete []UpdateAction
}

// Paths lists every path the update writes.
func (u *Update) Paths() []Path {
	var paths []Path
	for _, actions := range [][]UpdateAction{u.Set, u.Remove, u.Add, u.Delete} {
		for _, a := range actions {
			paths = append(paths, a.Path)
		}
	}
	return paths
}

// OnlyRemoves reports whether the update only removes data. Such an update does not create a missing item.
func (u *Update) OnlyRemoves() bool { return len(u.Set)+len(u.Add) == 0 }

// ParseUpdate parses an UpdateExpression.
func (p *Placeholders) ParseUpdate(text string) (*Update, error) {
	const parameter = "UpdateExpression"
	ps, err := p.newParser(text)
	if err != nil {
		return nil, invalidParameterError(parameter, err)
	}
	u := &Update{}
	for first := true; first || ps.peek().kind != tokEOF; first = false {
		ps.parseClause(u)
	}
	ps.recordError(priorityConflictingPaths, checkPathConflicts(u.Paths()))
	if err := ps.finish(); err != nil {
		return nil, invalidParameterError(parameter, err)
	}
	return u, nil
}

func (p *parser) parseClause(u *Update) {
	t := p.next()
	switch {
	case t.isKeyword("SET"):
		p.parseActions("SET", &u.Set, p.parseSet)
	case t.isKeyword("REMOVE"):
		p.parseActions("REMOVE", &u.Remove, func() UpdateAction { return UpdateAction{Path: p.parsePath()} })
	case t.isKeyword("ADD"):
		p.parseActions("ADD", &u.Add, func() UpdateAction { return p.parseAddOrDelete("ADD") })
	case t.isKeyword("DELETE"):
		p.parseActions("DELETE", &u.Delete, func() UpdateAction { return p.parseAddOrDelete("DELETE") })
	default:
		if t.kind != tokEOF {
			p.pos--
		}
		p.syntaxError()
	}
}

func (p *parser) parseActions(section string, list *[]UpdateAction, parse func() UpdateAction) {
	if len(*list) > 0 {
		p.recordError(priorityRepeatedClause,
			errorf("The %q section can only be used once in an update expression;", section))
	}
	*list = append(*list, parse())
	for p.accept(",") {
		*list = append(*list, parse())
	}
}

func (p *parser) parseSet() UpdateAction {
	path := p.parsePath()
	p.expect("=")
	p.operators++
	return UpdateAction{Path: path, Value: p.parseSetValue()}
}

// parseSetValue parses the right-hand side of a SET action: operand [+|- operand], optionally in parentheses.
func (p *parser) parseSetValue() Operand {
	x := p.parseSetOperand()
	for _, op := range []string{"+", "-"} {
		if !p.peek().isPunct(op) {
			continue
		}
		p.rejectArithmetic(x)
		p.next()
		p.operators++
		y := p.rejectArithmetic(p.parseSetOperand())
		for _, o := range []Operand{x, y} {
			if k := staticOperandType(o).String(); k != "" && k != "N" {
				p.recordError(priorityWrongOperandType, wrongTypeError(op, k))
			}
		}
		return Arithmetic{Minus: op == "-", X: x, Y: y}
	}
	return x
}

// rejectArithmetic records a syntax error if o is a sum or difference, because the grammar does not allow nested
// arithmetic. It returns o.
func (p *parser) rejectArithmetic(o Operand) Operand {
	if _, ok := o.(Arithmetic); ok {
		p.syntaxError()
	}
	return o
}

func (p *parser) parseSetArgument() Operand {
	o := p.rejectArithmetic(p.parseSetOperand())
	if _, ok := o.(ListAppend); ok {
		p.recordError(priorityMisusedFunction, misusedFunctionError(fnListAppend))
	}
	return o
}

func (p *parser) parseSetOperand() Operand {
	t := p.peek()
	switch {
	case t.isPunct("("):
		p.next()
		o := p.parseSetValue()
		p.expect(")")
		return o
	case t.kind == tokValue:
		return p.parseLiteral()
	case t.kind == tokWord && p.tokens[p.pos+1].isPunct("("):
		return p.parseSetFunction()
	default:
		return p.parsePath()
	}
}

func (p *parser) parseSetFunction() Operand {
	name := p.next().text
	p.next()
	args := []Operand{p.parseSetArgument()}
	for p.accept(",") {
		args = append(args, p.parseSetArgument())
	}
	p.expect(")")
	p.operators++
	switch {
	case isConditionFunction(name):
		p.recordError(priorityMisusedFunction,
			errorf("The function is not allowed in an update expression; function: %s", name))
	case !isUpdateFunction(name):
		p.recordError(priorityUnknownFunction, errorf("Invalid function name; function: %s", name))
	case len(args) != 2:
		p.recordError(priorityWrongOperandType, operandCountError(name, len(args)))
	case name == fnListAppend:
		for _, arg := range args {
			if k := staticOperandType(arg).String(); k != "" && k != "L" {
				p.recordError(priorityWrongOperandType, wrongTypeError(name, k))
			}
		}
		return ListAppend{args[0], args[1]}
	default:
		path, ok := args[0].(Path)
		if !ok {
			p.recordError(priorityWrongOperandType, requiresPathError(name))
		}
		return IfNotExists{path, args[1]}
	}
	return Literal{}
}

// parseAddOrDelete parses an ADD or DELETE action, whose operand must be a literal.
func (p *parser) parseAddOrDelete(section string) UpdateAction {
	path := p.parsePath()
	if p.peek().kind != tokValue {
		p.syntaxError()
		return UpdateAction{Path: path, Value: Literal{}}
	}
	p.operators++
	l := p.parseLiteral()
	if l.Val.Exists() && !l.Val.IsSetType() && (section != "ADD" || l.Val.Kind.String() != "N") {
		p.recordError(priorityInvalidOperands, errorf("Incorrect operand type for operator or function; "+
			"operator: %s, operand type: %s, typeSet: ALLOWED_FOR_%s_OPERAND",
			section, typeName(l.Val.Kind), section))
	}
	return UpdateAction{Path: path, Value: l}
}

// Arithmetic is X + Y or X - Y in a SET action.
type Arithmetic struct {
	Minus bool
	X, Y  Operand
}

// Value returns the exact sum or difference. It fails if the result needs more than 38 significant digits.
func (a Arithmetic) Value(item attr.Item) (attr.Value, error) {
	x, err := evalAsKind(a.X, item, attr.KindN)
	if err != nil {
		return x, err
	}
	y, err := evalAsKind(a.Y, item, attr.KindN)
	if err != nil {
		return y, err
	}
	op := attr.Number.Add
	if a.Minus {
		op = attr.Number.Sub
	}
	n, err := op(x.Num, y.Num)
	return attr.Num(n), err
}

// IfNotExists is if_not_exists(Path, Else).
type IfNotExists struct {
	Path Path
	Else Operand
}

// Value returns the value at Path, or the value of Else if that attribute is absent.
func (e IfNotExists) Value(item attr.Item) (attr.Value, error) {
	if v, _ := e.Path.Value(item); v.Exists() {
		return v, nil
	}
	return e.Else.Value(item)
}

// ListAppend is list_append(X, Y).
type ListAppend struct{ X, Y Operand }

// Value returns the concatenation of the two lists.
func (a ListAppend) Value(item attr.Item) (attr.Value, error) {
	x, err := evalAsKind(a.X, item, attr.KindL)
	if err != nil {
		return x, err
	}
	y, err := evalAsKind(a.Y, item, attr.KindL)
	return attr.Value{Kind: attr.KindL, List: slices.Concat(x.List, y.List)}, err
}

// evalRequiredOperand evaluates an operand that must have a value.
func evalRequiredOperand(o Operand, item attr.Item) (attr.Value, error) {
	v, err := o.Value(item)
	if err == nil && !v.Exists() {
		err = errorf(msgNoSuchAttribute)
	}
	return v, err
}

func evalAsKind(o Operand, item attr.Item, kind attr.Kind) (attr.Value, error) {
	v, err := evalRequiredOperand(o, item)
	if err == nil && v.Kind != kind {
		err = errorf(msgInvalidOperand)
	}
	return v, err
}

const (
	msgInvalidPath     = "The document path provided in the update expression is invalid for update"
	msgInvalidOperand  = "An operand in the update expression has an incorrect data type"
	msgNoSuchAttribute = "The provided expression refers to an attribute that does not exist in the item"
)

func typeName(k attr.Kind) string {
	switch k {
	case attr.KindS:
		return "STRING"
	case attr.KindN:
		return "NUMBER"
	case attr.KindB:
		return "BINARY"
	case attr.KindBOOL:
		return "BOOLEAN"
	case attr.KindL:
		return "LIST"
	case attr.KindM:
		return "MAP"
	default:
		return k.String()
	}
}

// Apply returns an updated copy of item, leaving the original unchanged. Every right-hand side is evaluated against the
// original item.
func (u *Update) Apply(item attr.Item) (attr.Item, error) {
	type change struct {
		path Path
		edit attributeEditFunc
	}
	var grow, shrink []change
	for _, a := range u.Set {
		v, err := evalRequiredOperand(a.Value, item)
		if err != nil {
			return nil, err
		}
		grow = append(grow, change{a.Path, editForSetAction(v.Clone())})
	}
	for _, a := range u.Add {
		grow = append(grow, change{a.Path, editForAddAction(evalOperand(a.Value, item))})
	}
	for _, a := range u.Remove {
		shrink = append(shrink, change{a.Path, editForRemoveAction})
	}
	for _, a := range u.Delete {
		shrink = append(shrink, change{a.Path, editForDeleteAction(evalOperand(a.Value, item))})
	}
	// Elements that are set past the end of a list are appended in index order. Removals run from back to front so that
	// they do not shift the indexes of elements that have yet to be removed.
	slices.SortStableFunc(grow, func(a, b change) int { return a.path.compare(b.path) })
	slices.SortStableFunc(shrink, func(a, b change) int { return b.path.compare(a.path) })

	root := attr.Value{Kind: attr.KindM, Map: item.Clone()}
	if root.Map == nil {
		root.Map = attr.Item{}
	}
	for _, c := range slices.Concat(grow, shrink) {
		if err := applyEdit(&root, c.path, c.edit); err != nil {
			return nil, err
		}
	}
	return root.Map, nil
}

// attributeEditFunc maps the old value at a path to the new one. The zero Value represents an absent attribute.
type attributeEditFunc func(attr.Value) (attr.Value, error)

func editForSetAction(v attr.Value) attributeEditFunc {
	return func(attr.Value) (attr.Value, error) { return v, nil }
}

func editForRemoveAction(attr.Value) (attr.Value, error) { return attr.Value{}, nil }

func editForAddAction(v attr.Value) attributeEditFunc {
	return func(old attr.Value) (attr.Value, error) {
		switch {
		case !old.Exists():
			return v.Clone(), nil
		case old.Kind != v.Kind:
			return old, errorf(msgInvalidOperand)
		case v.Kind == attr.KindN:
			n, err := old.Num.Add(v.Num)
			return attr.Num(n), err
		default:
			return old.Union(v), nil
		}
	}
}

func editForDeleteAction(v attr.Value) attributeEditFunc {
	return func(old attr.Value) (attr.Value, error) {
		if !old.Exists() {
			return old, nil
		}
		if old.Kind != v.Kind {
			return old, errorf(msgInvalidOperand)
		}
		rest, ok := old.SetDifference(v)
		if !ok {
			return attr.Value{}, nil
		}
		return rest, nil
	}
}

// applyEdit applies e to the value at path within v. It modifies v in place, so v must not be shared.
func applyEdit(v *attr.Value, path Path, e attributeEditFunc) error {
	step, last := path[0], len(path) == 1
	if (step.Name != "") != (v.Kind == attr.KindM) || (step.Name == "" && v.Kind != attr.KindL) {
		return errorf(msgInvalidPath)
	}
	var child attr.Value
	inList := step.Name == "" && step.Index < len(v.List)
	if inList {
		child = v.List[step.Index]
	} else if step.Name != "" {
		child = v.Map[step.Name]
	}
	var err error
	if last {
		child, err = e(child)
	} else if child.Exists() {
		err = applyEdit(&child, path[1:], e)
	} else {
		err = errorf(msgInvalidPath)
	}
	if err != nil {
		return err
	}
	setChild(v, step, inList, child)
	return nil
}

func setChild(v *attr.Value, step PathElement, inList bool, child attr.Value) {
	switch {
	case step.Name != "" && child.Exists():
		v.Map[step.Name] = child
	case step.Name != "":
		delete(v.Map, step.Name)
	case inList && child.Exists():
		v.List[step.Index] = child
	case inList:
		v.List = slices.Delete(v.List, step.Index, step.Index+1)
	case child.Exists():
		v.List = append(v.List, child)
	}
}
