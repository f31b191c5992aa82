package expr

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// PathElement is one element of a document path: a map key, or a list index if Name is empty.
type PathElement struct {
	Name  string
	Index int
}

// Path is a document path such as a.b[0].
type Path []PathElement

// Value returns the value at path p in item, or the zero Value if there is none.
func (p Path) Value(item attr.Item) (attr.Value, error) {
	v := attr.Value{Kind: attr.KindM, Map: item}
	for _, step := range p {
		switch {
		case step.Name != "" && v.Kind == attr.KindM:
			v = v.Map[step.Name]
		case step.Name == "" && v.Kind == attr.KindL && step.Index < len(v.List):
			v = v.List[step.Index]
		default:
			return attr.Value{}, nil
		}
	}
	return v, nil
}

// String formats the path as it appears in DynamoDB's error messages, for example [a, [0], b].
func (p Path) String() string {
	parts := make([]string, len(p))
	for i, step := range p {
		parts[i] = step.Name
		if step.Name == "" {
			parts[i] = "[" + strconv.Itoa(step.Index) + "]"
		}
	}
	return "[" + strings.Join(parts, ", ") + "]"
}

func (p Path) compare(o Path) int {
	return slices.CompareFunc(p, o, func(a, b PathElement) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Index, b.Index))
	})
}

// checkPathConflicts rejects paths that overlap, or that disagree on whether an attribute is a map or a list.
func checkPathConflicts(paths []Path) error {
	for i, a := range paths {
		for _, b := range paths[:i] {
			if word := a.conflictWith(b); word != "" {
				return errorf("Two document paths %s with each other; must remove or rewrite one of these paths; "+
					"path one: %s, path two: %s", word, b, a)
			}
		}
	}
	return nil
}

func (p Path) conflictWith(o Path) string {
	for i := range min(len(p), len(o)) {
		switch {
		case (p[i].Name == "") != (o[i].Name == ""):
			return "conflict"
		case p[i] != o[i]:
			return ""
		}
	}
	return "overlap"
}

// Projection selects which attributes of an item to return.
type Projection struct{ root *projectionNode }

// projectionNode is a node in the tree of selected paths. A leaf selects the entire value at its path.
type projectionNode struct {
	names   map[string]*projectionNode
	indexes map[int]*projectionNode
}

// ParseProjection parses a ProjectionExpression.
func (p *Placeholders) ParseProjection(text string) (*Projection, error) {
	const parameter = "ProjectionExpression"
	ps, err := p.newParser(text)
	if err != nil {
		return nil, invalidParameterError(parameter, err)
	}
	paths := []Path{ps.parsePath()}
	for ps.accept(",") {
		paths = append(paths, ps.parsePath())
	}
	ps.recordError(priorityConflictingPaths, checkPathConflicts(paths))
	if err := ps.finish(); err != nil {
		return nil, invalidParameterError(parameter, err)
	}
	return NewProjection(paths), nil
}

// NewProjection returns a projection that selects the given paths, which must not overlap.
func NewProjection(paths []Path) *Projection {
	root := &projectionNode{}
	for _, path := range paths {
		node := root
		for _, step := range path {
			node = node.child(step)
		}
	}
	return &Projection{root: root}
}

// Names lists the top-level attributes that the projection reads.
func (p *Projection) Names() []string {
	return slices.Sorted(maps.Keys(p.root.names))
}

func (p *projectionNode) child(step PathElement) *projectionNode {
	if step.Name != "" {
		if p.names == nil {
			p.names = map[string]*projectionNode{}
		}
		if p.names[step.Name] == nil {
			p.names[step.Name] = &projectionNode{}
		}
		return p.names[step.Name]
	}
	if p.indexes == nil {
		p.indexes = map[int]*projectionNode{}
	}
	if p.indexes[step.Index] == nil {
		p.indexes[step.Index] = &projectionNode{}
	}
	return p.indexes[step.Index]
}

// Apply returns the selected parts of item. A nil Projection selects the whole item.
func (p *Projection) Apply(item attr.Item) attr.Item {
	if p == nil || item == nil {
		return item
	}
	v := p.root.apply(attr.Value{Kind: attr.KindM, Map: item})
	if v.Map == nil {
		return attr.Item{}
	}
	return v.Map
}

// apply returns the selected parts of v, or the zero Value if none exist. Selected list elements are compacted into a
// list without gaps.
func (p *projectionNode) apply(v attr.Value) attr.Value {
	switch {
	case p.names == nil && p.indexes == nil:
		return v
	case v.Kind == attr.KindM && p.names != nil:
		out := attr.Item{}
		for name, node := range p.names {
			if child := node.apply(v.Map[name]); child.Exists() {
				out[name] = child
			}
		}
		if len(out) > 0 {
			return attr.Value{Kind: attr.KindM, Map: out}
		}
	case v.Kind == attr.KindL && p.indexes != nil:
		var out []attr.Value
		for _, i := range slices.Sorted(maps.Keys(p.indexes)) {
			if i >= len(v.List) {
				break
			}
			if child := p.indexes[i].apply(v.List[i]); child.Exists() {
				out = append(out, child)
			}
		}
		if len(out) > 0 {
			return attr.Value{Kind: attr.KindL, List: out}
		}
	}
	return attr.Value{}
}

// AttributeNames lists the top-level attributes that a condition reads. A name appears once for each use.
func AttributeNames(cond Condition) []string {
	switch c := cond.(type) {
	case And:
		return append(AttributeNames(c.X), AttributeNames(c.Y)...)
	case Or:
		return append(AttributeNames(c.X), AttributeNames(c.Y)...)
	case Not:
		return AttributeNames(c.X)
	case Comparison:
		return operandNames(c.X, c.Y)
	case Between:
		return operandNames(c.X, c.Lo, c.Hi)
	case In:
		return operandNames(append([]Operand{c.X}, c.List...)...)
	case ConditionFunction:
		return operandNames(c.Args...)
	default:
		return nil
	}
}

func operandNames(operands ...Operand) []string {
	var names []string
	for _, o := range operands {
		switch o := o.(type) {
		case Path:
			names = append(names, o[0].Name)
		case SizeFunction:
			names = append(names, operandNames(o.Of)...)
		}
	}
	return names
}
