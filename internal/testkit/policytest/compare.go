package policytest

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// Compare fails the test unless the role's policy allows exactly the actions that these calls need. With rewrite it
// writes the policy first.
func Compare(t *testing.T, role string, calls []awstest.Call, named map[string]Resource, rewrite bool) {
	t.Helper()
	policy, err := Needed(calls, named)
	if err != nil {
		t.Fatal(err)
	}
	want, err := json.MarshalIndent(policy, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	want = append(want, '\n')
	file := "policies/" + role + ".json"
	if rewrite {
		if err := os.WriteFile(filepath.Join(module(), file), want, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := fs.ReadFile(os.DirFS(module()), file)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s is not what a %s calls (make golden writes it anew; tell in docs/infrastructure.md why): "+
			"got\n%swant\n%s", file, role, got, want)
	}
}
