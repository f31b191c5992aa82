package style_test

import (
	"go/ast"
	"slices"
	"testing"
)

// A reader takes the header of an if or a switch for a question, and overlooks a change of state in it.
func TestNoFieldIsWrittenInAHeader(t *testing.T) {
	t.Parallel()
	for _, s := range repository(t) {
		for _, line := range headersThatWrite(s) {
			t.Errorf("%s:%d: move the assignment into a statement of its own", s.path, line)
		}
	}
}

func TestHeadersThatWriteAreFound(t *testing.T) {
	t.Parallel()
	s := parse(t, "a.go", `package a
		func f() {
			if w.n = 1; ok {}
			if ok {} else if w.n++; ok {}
			switch n, m[k] = 1, 2; {}
			switch *p = 1; v.(type) {}
			if n, err := w.read(); ok {}
			if err = w.close(); ok { w.n = 1 }
		}`)
	if got, want := headersThatWrite(s), []int{3, 4, 5, 6}; !slices.Equal(got, want) {
		t.Errorf("got the lines %v, want %v", got, want)
	}
}

// headersThatWrite returns the lines on which an if or a switch assigns to anything but a variable.
func headersThatWrite(s source) (lines []int) {
	for node := range ast.Preorder(s.file) {
		var header ast.Stmt
		switch n := node.(type) {
		case *ast.IfStmt:
			header = n.Init
		case *ast.SwitchStmt:
			header = n.Init
		case *ast.TypeSwitchStmt:
			header = n.Init
		}
		if slices.ContainsFunc(targets(header), isNoVariable) {
			lines = append(lines, s.set.Position(header.Pos()).Line)
		}
	}
	return lines
}

func targets(statement ast.Stmt) []ast.Expr {
	switch s := statement.(type) {
	case *ast.AssignStmt:
		return s.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{s.X}
	}
	return nil
}

func isNoVariable(target ast.Expr) bool {
	_, variable := target.(*ast.Ident)
	return !variable
}
