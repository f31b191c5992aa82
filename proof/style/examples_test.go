package style_test

import (
	"go/ast"
	"go/doc"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/claimonce/claimonce/"

// needsServer matches the functions whose examples can only be compiled, because they connect to a real server.
var needsServer = regexp.MustCompile(`^(store/postgres|store/s3blob|store/dynamo\.Table$|ops/audit/dynamo\.Open$)`)

// An example without "Output:" is never run, so it can go wrong unnoticed.
func TestEachPublicFunctionIsShownByAnExampleThatRuns(t *testing.T) {
	t.Parallel()
	all := repository(t)
	packageNames := map[string]string{}
	for _, s := range all {
		if isPublic(s) {
			packageNames[path.Dir(s.path)] = s.file.Name.Name
		}
	}
	shown := map[string]bool{}
	for _, s := range all {
		for _, name := range usedByExamples(s, packageNames) {
			shown[name] = true
		}
	}
	for _, s := range all {
		for _, name := range publicFunctions(s) {
			if !shown[name] {
				t.Errorf("no Example with an output calls %s", name)
			}
		}
	}
}

func isPublic(s source) bool {
	hidden := func(folder string) bool {
		return slices.Contains([]string{"cmd", "examples", "internal", "proof", "testdata"}, folder)
	}
	return !strings.HasSuffix(s.path, "_test.go") && s.file.Name.Name != "main" &&
		!slices.ContainsFunc(strings.Split(s.path, "/"), hidden)
}

// publicFunctions returns names such as "dedupe/keys.New". It leaves out methods, and the functions that need a test,
// which an example does not have.
func publicFunctions(s source) (names []string) {
	if !isPublic(s) {
		return nil
	}
	for _, declaration := range s.file.Decls {
		f, ok := declaration.(*ast.FuncDecl)
		if ok && f.Recv == nil && f.Name.IsExported() && !slices.ContainsFunc(f.Type.Params.List, isTest) {
			names = append(names, path.Dir(s.path)+"."+f.Name.Name)
		}
	}
	return names
}

func isTest(parameter *ast.Field) bool {
	return strings.Contains(types.ExprString(parameter.Type), "testing.")
}

// usedByExamples returns the names that the file's examples use, in the form of publicFunctions.
func usedByExamples(s source, packageNames map[string]string) (names []string) {
	folders := importedFolders(s, packageNames)
	for _, example := range doc.Examples(s.file) {
		for node := range ast.Preorder(example.Code) {
			selector, ok := node.(*ast.SelectorExpr)
			if !ok {
				continue
			}
			name := folders[types.ExprString(selector.X)] + "." + selector.Sel.Name
			if example.Output != "" || needsServer.MatchString(name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// importedFolders maps the name under which the file imports one of our packages to that package's folder.
func importedFolders(s source, packageNames map[string]string) map[string]string {
	folders := map[string]string{}
	for _, imported := range s.file.Imports {
		folder := strings.TrimPrefix(strings.Trim(imported.Path.Value, `"`), module)
		name := packageNames[folder]
		if imported.Name != nil {
			name = imported.Name.Name
		}
		folders[name] = folder
	}
	return folders
}
