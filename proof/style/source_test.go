package style_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// A source is a parsed Go file.
type source struct {
	path string // from the root of the repository, with slashes
	set  *token.FileSet
	file *ast.File
}

func parse(t *testing.T, path, text string) source {
	t.Helper()
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, path, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return source{path: path, set: set, file: file}
}

// repository parses every Go file, whatever its module and its build tags.
func repository(t *testing.T) []source {
	t.Helper()
	var all []source
	root := os.DirFS("../..")
	err := fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case entry.IsDir() && (entry.Name()[0] == '.' || entry.Name() == "node_modules"):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go"):
			return nil
		}
		text, err := fs.ReadFile(root, path)
		if err == nil {
			all = append(all, parse(t, path, string(text)))
		}
		return err
	})
	if err != nil || len(all) < 500 {
		t.Fatalf("got %d Go files and the error %v, want the whole repository", len(all), err)
	}
	return all
}
