package compat_test

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "regenerate api.txt and the tables in docs/configuration.md")

// The doc comment of every public package must contain exactly one of these sentences.
const (
	promised     = "This package's API is promised: it changes only as docs/upgrading.md allows."
	notPromised  = "This package's API is not promised: any release may change it."
	partPromised = "Only a part of this package's API is promised: see docs/upgrading.md."
)

// promisedParts maps each partly promised package to a pattern that matches the declarations that applications need.
// The methods of the store and queue interfaces are excluded because applications only pass those interfaces around.
// The errors of package outcome are promised through package dedupe, but their struct fields can be pinned only in the
// package that declares them.
var promisedParts = map[string]*regexp.Regexp{
	"dedupe/outcome": regexp.MustCompile(`^const |^(type |method \()(Outcome|Incident)\b|^type \w+Error struct`),
	"store": regexp.MustCompile(`^(type |method \(\*?)(Key|Result|ReplayMode|OutboxMessage|OutboxBatch|State)\b` +
		`|^const (Replay|Omitted|Max)|^var Err|^type (Store|Sender|Transaction) interface$`),
	"queue": regexp.MustCompile(`^(type |method \(\*?)(Message|Attribute|Disposition)\b` +
		`|^const (Default|\w+ Disposition)|^var Err|^type Source interface$` +
		`|^type Settlement struct($|, (Reason|Detail|Attempts|History) )`), // fields that describe a dead letter
}

// promisedInDedupe matches the errors that stores and sources return but that applications refer to through package
// dedupe.
var promisedInDedupe = regexp.MustCompile(`^var Err(Misconfigured|MissingKey|MalformedKey)$`)

// driverMethod matches the methods that only claimonce calls on our own stores, sources and senders.
var driverMethod = regexp.MustCompile(`^method \(\*?(Store|Source|Sender|SendFunc)\) ` +
	`(Describe|Load|CompareAndSwap|CompareAndSwapWith|List|Size|Purge|Remove|Strip|Receive|Extend|Settle|Adopt)\(`)

// exceptedName matches the declarations in promised packages that are documented as exempt from the promise.
var exceptedName = regexp.MustCompile(`^(dedupe/outbox: func Stage|store/memstore: method .* All` +
	`|ops/telemetry: method .* WatchAudit|dedupe: method .* CompleteWith)\(`)

// driverField matches the fields of promised types that only sources and stores need.
var driverField = regexp.MustCompile(`^type (Result struct, (Encoding|Size|Blob|BlobDigest)` +
	`|OutboxMessage struct, (Encoding|Size|Accepted)` +
	`|Message struct, (PolledAt|SentAtSource|FingerprintBody|EnvelopeField|Hint|FailingSince|Revoked|Reassigned` +
	`|DeadLetterOf|Receipt)) `)

func isPromised(folder, comment, name string) bool {
	if part := promisedParts[folder]; part != nil && strings.Contains(comment, partPromised) {
		return part.MatchString(name) && !promisedInDedupe.MatchString(name) && !driverField.MatchString(name)
	}
	return !strings.Contains(comment, notPromised) && !driverMethod.MatchString(name) &&
		!exceptedName.MatchString(folder+": "+name)
}

func TestPromisedAPIMatchesGoldenFile(t *testing.T) {
	t.Parallel()
	var got []string
	packages := publicPackages(t)
	for _, folder := range slices.Sorted(maps.Keys(packages)) {
		p := packages[folder]
		if folder == "." && len(p.names) == 0 {
			continue // The root package contains only documentation.
		}
		count := func(sentence string) int { return strings.Count(p.comment, sentence) }
		if count(promised)+count(notPromised)+count(partPromised) != 1 {
			t.Errorf("%s: the package comment needs either %q or %q", folder, promised, notPromised)
		}
		for _, name := range slices.Sorted(slices.Values(p.names)) {
			if isPromised(folder, p.comment, name) {
				got = append(got, folder+": "+name)
			}
		}
	}
	if *rewrite {
		if err := os.WriteFile("api.txt", []byte(strings.Join(got, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	list, err := os.ReadFile("api.txt")
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(list)), "\n")
	for _, name := range want {
		if !slices.Contains(got, name) {
			t.Errorf("breaking change to promised API (add an upgrade step and run make golden): %s", name)
		}
	}
	for _, name := range got {
		if !slices.Contains(want, name) {
			t.Errorf("new API is not in api.txt (run make golden to add it): %s", name)
		}
	}
}

func TestPromisedAPIUsesOnlyPromisedTypes(t *testing.T) {
	t.Parallel()
	list, err := os.ReadFile("api.txt")
	if err != nil {
		t.Fatal(err)
	}
	ours := map[string]bool{}
	for folder := range publicPackages(t) {
		ours[path.Base(folder)] = true
	}
	delete(ours, "sqs") // In our declarations, the qualifier sqs refers to the AWS SDK's package.
	qualifiedName := regexp.MustCompile(`\b([a-z]\w*)\.([A-Z]\w*)`)
	for line := range strings.Lines(string(list)) {
		for _, m := range qualifiedName.FindAllStringSubmatch(line, -1) {
			declaration := regexp.MustCompile(`\b` + m[1] + `: (type|const) ` + m[2] + `\b`)
			if ours[m[1]] && !declaration.Match(list) {
				t.Errorf("%s is not promised, but this promised declaration uses it: %s", m[0], line)
			}
		}
	}
}

type publicPackage struct {
	comment string
	names   []string
	sources []string
}

// publicPackages parses the packages that users can import and returns them keyed by directory.
func publicPackages(t *testing.T) map[string]publicPackage {
	t.Helper()
	packages, root := map[string]publicPackage{}, os.DirFS("../..")
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case d.IsDir() && (d.Name()[0] == '.' ||
			slices.Contains([]string{"cmd", "examples", "internal", "tests", "testdata"}, d.Name())):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(root, path)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, source,
			parser.ParseComments|parser.SkipObjectResolution)
		if err != nil || file.Name.Name == "main" {
			return err
		}
		folder := filepath.ToSlash(filepath.Dir(path))
		p := packages[folder]
		p.comment += file.Doc.Text()
		p.names = append(p.names, names(file)...)
		p.sources = append(p.sources, string(source))
		packages[folder] = p
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return packages
}

// names lists the exported names of a file, each with its type or its constant value.
func names(file *ast.File) (list []string) {
	ast.FileExports(file)
	for _, decl := range file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			if d.Recv == nil {
				list = append(list, "func "+d.Name.Name+signature(d.Type))
			} else if receiver := text(d.Recv.List[0].Type); ast.IsExported(strings.TrimPrefix(receiver, "*")) {
				list = append(list, "method ("+receiver+") "+d.Name.Name+signature(d.Type))
			}
		case *ast.GenDecl:
			list = append(list, declared(d)...)
		}
	}
	return list
}

func declared(d *ast.GenDecl) (list []string) {
	kind := "" // A constant without a value inherits the type of the previous constant.
	for _, spec := range d.Specs {
		switch s := spec.(type) {
		case *ast.TypeSpec:
			list = append(list, typeAndMembers(s)...)
		case *ast.ValueSpec:
			if s.Type != nil || len(s.Values) > 0 {
				kind = text(s.Type)
			}
			for i, name := range s.Names {
				line := strings.TrimSpace(d.Tok.String() + " " + name.Name + " " + kind)
				if d.Tok == token.CONST && i < len(s.Values) {
					line += " = " + text(s.Values[i])
				}
				list = append(list, line)
			}
		}
	}
	return list
}

func typeAndMembers(s *ast.TypeSpec) []string {
	head := "type " + s.Name.Name + typeParams(s.TypeParams) + " "
	if s.Assign.IsValid() {
		head += "= "
	}
	var members []*ast.Field
	switch t := s.Type.(type) {
	case *ast.StructType:
		head, members = head+"struct", t.Fields.List
	case *ast.InterfaceType:
		head, members = head+"interface", t.Methods.List
	default:
		head += text(t)
	}
	list := []string{head}
	for _, m := range members {
		if len(m.Names) == 0 {
			list = append(list, head+", embedded "+text(m.Type))
		}
		for _, name := range m.Names {
			list = append(list, head+", "+name.Name+" "+text(m.Type))
		}
	}
	return list
}

func signature(f *ast.FuncType) string {
	return typeParams(f.TypeParams) + strings.TrimPrefix(text(f), "func")
}

func typeParams(list *ast.FieldList) string {
	if list == nil {
		return ""
	}
	return "[" + strings.Trim(types.ExprString(&ast.FuncType{Params: list})[len("func"):], "()") + "]"
}

// text formats a type without parameter names, because no caller depends on them.
func text(e ast.Expr) string {
	if e == nil {
		return ""
	}
	ast.Inspect(e, func(n ast.Node) bool {
		if f, ok := n.(*ast.FuncType); ok {
			f.Params, f.Results = unnamed(f.Params), unnamed(f.Results)
		}
		return true
	})
	return types.ExprString(e)
}

func unnamed(list *ast.FieldList) *ast.FieldList {
	if list == nil {
		return nil
	}
	var fields []*ast.Field
	for _, f := range list.List {
		fields = append(fields, slices.Repeat([]*ast.Field{{Type: f.Type}}, max(1, len(f.Names)))...)
	}
	return &ast.FieldList{List: fields}
}
