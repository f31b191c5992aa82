package payloadhash

import (
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/internal/stdext/jsondecode"
)

// Two settings say, as JSON Pointers, which parts of a body count when two requests are compared. Select picks the one
// part to hash. Volatile leaves out the fields that change between retries, such as a timestamp. This file checks those
// pointers, and matches them while the body is parsed.

const wildcard = "*"

// jsonPointerNode is one step of the pointers in Volatile, merged into a tree.
type jsonPointerNode struct {
	drop     bool // a pointer ends here
	children map[string]*jsonPointerNode
}

// insert adds a pointer to the tree n, which may be nil, and returns the tree.
func (n *jsonPointerNode) insert(tokens []string) *jsonPointerNode {
	if n == nil {
		n = &jsonPointerNode{children: map[string]*jsonPointerNode{}}
	}
	if len(tokens) == 0 {
		n.drop = true
	} else {
		n.children[tokens[0]] = n.children[tokens[0]].insert(tokens[1:])
	}
	return n
}

// jsonPointerCursor is the parser's position relative to the Volatile and Select pointers.
type jsonPointerCursor struct {
	volatile        []*jsonPointerNode // pointers that lead here; several, because * and a name can both match
	remainingSelect []string           // what is left of Select
	onSelectPath    bool               // Select leads here
}

func (p jsonPointerCursor) matchesNoPointer() bool { return len(p.volatile) == 0 && !p.onSelectPath }

// descend returns the cursor of a member or element, and whether it is left out.
func (p jsonPointerCursor) descend(token []byte) (jsonPointerCursor, bool) {
	var inner jsonPointerCursor
	for _, n := range p.volatile {
		named := n.children[string(token)]
		every := n.children[wildcard]
		if named == every {
			every = nil // a member that is really named *
		}
		for _, next := range [...]*jsonPointerNode{named, every} {
			switch {
			case next == nil:
			case next.drop:
				return jsonPointerCursor{}, true
			default:
				inner.volatile = append(inner.volatile, next)
			}
		}
	}
	if p.onSelectPath && len(p.remainingSelect) > 0 && p.remainingSelect[0] == string(token) {
		inner.onSelectPath = true
		inner.remainingSelect = p.remainingSelect[1:]
	}
	return inner, false
}

func parseSelectPointer(pointer string) ([]string, error) {
	tokens, err := jsondecode.ParsePointer(pointer)
	if err == nil && slices.Contains(tokens, wildcard) {
		err = fmt.Errorf("is %q; * would match several parts, name one", pointer)
	}
	return tokens, err
}

// parseVolatilePointers also rejects pointers that would leave out everything or that lie outside Select.
func parseVolatilePointers(pointer string, selected []string) ([]string, error) {
	tokens, err := jsondecode.ParsePointer(pointer)
	if err != nil {
		return nil, err
	}
	for i := range min(len(tokens), len(selected)) {
		if tokens[i] != wildcard && tokens[i] != selected[i] {
			return nil, fmt.Errorf("is %q, outside the part that Select picks; start at the root of the body", pointer)
		}
	}
	inner := tokens[min(len(tokens), len(selected)):]
	if len(inner) == 0 || len(inner) == 1 && inner[0] == wildcard {
		return nil, fmt.Errorf("is %q and would leave out everything", pointer)
	}
	return tokens, nil
}
