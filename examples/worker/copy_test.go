//go:build long

package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

const usersMain = `package main

import "context"

func main() { _ = run(context.Background(), Bank(nil)) }
`

// Users copy refund.go into their own module, so it must not depend on internal packages or on anything in main.go.
func TestCopyOfTheApplicationBuildsInAnotherModule(t *testing.T) {
	t.Parallel()
	clone, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{"main.go": []byte(usersMain)}
	// Reuse the library's go.mod and go.sum so that the build does not need network access.
	for _, path := range []string{"refund.go", "../../go.mod", "../../go.sum"} {
		files[filepath.Base(path)], err = os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
	}
	module := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(module, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const library = "github.com/claimonce/claimonce"
	for _, args := range [][]string{
		{"mod", "edit", "-module=example.com/mine", "-require", library + "@v0.0.0", "-replace", library + "=" + clone},
		{"build"},
	} {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = module
		cmd.Env = append(cmd.Environ(), "GOWORK=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("go %v: %v\n%s", args, err, out)
		}
	}
}
