//go:build long

package compat_test

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// A log store that infers a schema, such as Elasticsearch, can reject a line in which a known field has another type.
func TestEachLogFieldHasOneJSONType(t *testing.T) {
	t.Parallel()
	fields := logFields{fset: token.NewFileSet(), uses: map[string]map[string]string{}}
	typeCheckLibrary(t, fields.fset, func(file *ast.File, info *types.Info) {
		fields.info = info
		ast.Inspect(file, fields.visit)
	})
	for _, name := range []string{"err", "provider_keys", "caller", "workers"} { // one for each way to add a field
		if fields.uses[name] == nil {
			t.Errorf("the field %q was not found, so this test misses some log calls", name)
		}
	}
	for name, uses := range fields.uses {
		if len(uses) > 1 {
			t.Errorf("the field %q has %d types, want one: %v", name, len(uses), uses)
		}
	}
}

// logFields collects the fields of log lines from type-checked source files.
type logFields struct {
	fset *token.FileSet
	info *types.Info
	uses map[string]map[string]string // the position of one use, by field name and JSON type
}

// attrFunc matches the functions whose two arguments are a field's name and its value.
var attrFunc = regexp.MustCompile(`^slog\.|\badd(String|Int)$`)

func (f *logFields) visit(node ast.Node) (descend bool) {
	switch n := node.(type) {
	case *ast.FuncDecl:
		return n.Name.Name != "LogValue" // Its fields are nested under a name that the application chooses.
	case *ast.CompositeLit:
		if f.info.TypeOf(n).String() == "[]any" {
			f.addPairs(n.Elts)
		}
	case *ast.CallExpr:
		name := types.ExprString(n.Fun)
		signature, _ := f.info.TypeOf(n.Fun).(*types.Signature)
		switch {
		case signature == nil, strings.HasPrefix(name, "fmt."):
		case signature.Variadic():
			if last := signature.Params().Len() - 1; signature.Params().At(last).Type().String() == "[]any" {
				f.addPairs(n.Args[min(last, len(n.Args)):])
			}
		case attrFunc.MatchString(name):
			f.addPairs(n.Args)
		}
	}
	return true
}

// addPairs records each constant string in args as the name of a field, and the next argument as its value.
func (f *logFields) addPairs(args []ast.Expr) {
	for i := 0; i+1 < len(args); i++ {
		key := f.info.Types[args[i]].Value
		if key == nil || key.Kind() != constant.String {
			continue
		}
		i++
		name := constant.StringVal(key)
		if f.uses[name] == nil {
			f.uses[name] = map[string]string{}
		}
		f.uses[name][jsonType(f.info.TypeOf(args[i]))] = f.fset.Position(args[i].Pos()).String()
	}
}

// jsonType returns the JSON type that slog.JSONHandler writes for a value of type t.
func jsonType(t types.Type) string {
	if types.AssignableTo(t, types.Universe.Lookup("error").Type()) || t.String() == "time.Time" {
		return "string"
	}
	switch u := t.Underlying().(type) {
	case *types.Basic:
		if u.Info()&types.IsNumeric != 0 {
			return "number"
		}
		return types.Default(u).String()
	case *types.Slice:
		return "array of " + jsonType(u.Elem())
	}
	return "object"
}

// typeCheckLibrary calls visit for each source file of the packages that run in a user's process.
func typeCheckLibrary(t *testing.T, fset *token.FileSet, visit func(*ast.File, *types.Info)) {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-export",
		"-json=ImportPath,Dir,GoFiles,Export", "work")
	list.Stderr = t.Output()
	out, err := list.Output()
	basetest.Must(t, err)
	exports := map[string]string{}
	lookup := func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }
	checker := types.Config{Importer: importer.ForCompiler(fset, "gc", lookup)}
	library := regexp.MustCompile(`^github.com/claimonce/claimonce/(adapters|consumer|dedupe|internal|ops|queue|store)`)
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); { // Dependencies are listed first.
		var p struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
		}
		basetest.Must(t, decoder.Decode(&p))
		exports[p.ImportPath] = p.Export
		if !library.MatchString(p.ImportPath) {
			continue
		}
		files := make([]*ast.File, len(p.GoFiles))
		for i, name := range p.GoFiles {
			files[i], err = parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			basetest.Must(t, err)
		}
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
		_, err = checker.Check(p.ImportPath, fset, files, info)
		basetest.Must(t, err)
		for _, file := range files {
			visit(file, info)
		}
	}
}
