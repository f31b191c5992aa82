package basetest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// SetIsolatedAWSEnv leaves the SDK nothing but vars: no profile, no files and no metadata service.
func SetIsolatedAWSEnv(t *testing.T, vars map[string]string) {
	t.Helper()
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "") // It restores the variable when the test ends.
			// The SDK tells an empty endpoint variable from a missing one.
			if err := os.Unsetenv(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	nowhere := filepath.Join(t.TempDir(), "none")
	t.Setenv("AWS_CONFIG_FILE", nowhere)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", nowhere)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	for name, value := range vars {
		t.Setenv(name, value)
	}
}
