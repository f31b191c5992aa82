package payloadhash

import (
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/internal/std/jsondecode"
)

// Two settings use JSON Pointers to specify which parts of a body matter when requests are compared. Select picks the
// part to hash, and Volatile excludes fields that change between retries, such as a timestamp. This file validates
// those pointers and matches them against the body as it is parsed.

const wildcard = "*"

// jsonPointerNode is a node in a trie of the Volatile pointers, keyed by path segment.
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
	volatile        []*jsonPointerNode // trie nodes that match this position; both * and a name can match
	remainingSelect []string           // segments of Select that have not been matched yet
	onSelectPath    bool               // the path so far matches Select
}

func (p jsonPointerCursor) matchesNoPointer() bool { return len(p.volatile) == 0 && !p.onSelectPath }

// descend returns the cursor for the member or element named by token, and reports whether Volatile excludes it.
func (p jsonPointerCursor) descend(token []byte) (jsonPointerCursor, bool) {
	var inner jsonPointerCursor
	for _, n := range p.volatile {
		named := n.children[string(token)]
		wild := n.children[wildcard]
		if named == wild {
			wild = nil // the member is literally named "*"
		}
		for _, next := range [...]*jsonPointerNode{named, wild} {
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
		err = fmt.Errorf("is %q; * would match several parts of the body, so specify exactly one", pointer)
	}
	return tokens, err
}

// parseVolatilePointer splits a Volatile pointer into tokens. It rejects a pointer that would exclude everything or
// that points outside the selected part of the body.
func parseVolatilePointer(pointer string, selected []string) ([]string, error) {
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
