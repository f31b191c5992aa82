package compat_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Users cannot look up the documentation of an internal or unexported type, so they cannot see its fields and methods.
func TestPublicAPIExposesNoInternalOrUnexportedNames(t *testing.T) {
	t.Parallel()
	for folder, p := range publicPackages(t) {
		for _, leak := range hiddenNames(t, p.sources) {
			t.Errorf("%s: go doc shows %s; define it in a public package, or hide it in an unexported field",
				folder, leak)
		}
	}
}

func TestHiddenNamesAreFound(t *testing.T) {
	t.Parallel()
	const head = `package p
		import ("x/internal/engine"; inner "x/y/internal"; "x/store")
		type secret struct{}
		func (secret) Method(engine.A) {}
		`
	for declaration, want := range map[string][]string{
		"type A = engine.A":                             {"engine.A"},
		"type A secret":                                 {"secret"},
		"var ErrA = engine.ErrA":                        {"engine.ErrA"},
		"const A = inner.A":                             {"inner.A"},
		"func F[T secret](map[string][]*engine.A) {}":   {"secret", "engine.A"},
		"type A struct{ engine.B; F func() secret }":    {"engine.B", "secret"},
		"type A interface{ secret }":                    {"secret"},
		"type A struct{ secret; f engine.B }":           nil,
		"func F(secret store.Key) { _ = engine.New() }": nil,
	} {
		if got := hiddenNames(t, []string{head + declaration}); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", declaration, got, want)
		}
	}
}

// hiddenNames lists the internal names and unexported types in the exported declarations of a package's sources.
func hiddenNames(t *testing.T, sources []string) (found []string) {
	t.Helper()
	var files []*ast.File
	unexported := map[string]bool{}
	for _, source := range sources {
		file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
		for _, spec := range typeSpecs(file) {
			unexported[spec.Name.Name] = !spec.Name.IsExported()
		}
	}
	for _, file := range files {
		s := hiddenNameFinder{internal: internalImports(file), unexported: unexported}
		for _, spec := range typeSpecs(file) {
			s.embeddedInterfaces(spec)
		}
		ast.FileExports(file)
		for _, decl := range file.Decls {
			ast.Inspect(decl, s.visit)
		}
		found = append(found, s.found...)
	}
	return found
}

func typeSpecs(file *ast.File) (specs []*ast.TypeSpec) {
	for _, decl := range file.Decls {
		if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.TYPE {
			for _, spec := range d.Specs {
				specs = append(specs, spec.(*ast.TypeSpec))
			}
		}
	}
	return specs
}

// internalImports returns the names under which a file imports internal packages.
func internalImports(file *ast.File) map[string]bool {
	internal := map[string]bool{}
	for _, spec := range file.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value)
		name := path.Base(imported)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		internal[name] = strings.Contains(imported+"/", "/internal/")
	}
	return internal
}

// A hiddenNameFinder collects the hidden names of one file.
type hiddenNameFinder struct {
	internal, unexported map[string]bool
	found                []string
}

// embeddedInterfaces checks the interfaces that an exported interface embeds. It must run before [ast.FileExports],
// which removes the unexported ones even though their methods remain public.
func (s *hiddenNameFinder) embeddedInterfaces(spec *ast.TypeSpec) {
	declared, ok := spec.Type.(*ast.InterfaceType)
	if !ok || !spec.Name.IsExported() {
		return
	}
	for _, member := range declared.Methods.List {
		if embedded, ok := member.Type.(*ast.Ident); ok {
			s.visit(embedded)
		}
	}
}

func (s *hiddenNameFinder) visit(node ast.Node) (descend bool) {
	switch n := node.(type) {
	case *ast.BlockStmt:
		return false
	case *ast.FuncDecl:
		return n.Recv == nil || ast.IsExported(strings.TrimPrefix(text(n.Recv.List[0].Type), "*"))
	case *ast.Field: // Inspect only the type, because a parameter may share its name with an unexported type.
		ast.Inspect(n.Type, s.visit)
		return false
	case *ast.SelectorExpr:
		if from, ok := n.X.(*ast.Ident); ok && s.internal[from.Name] {
			s.found = append(s.found, text(n))
		}
	case *ast.Ident:
		if s.unexported[n.Name] {
			s.found = append(s.found, n.Name)
		}
	}
	return true
}
