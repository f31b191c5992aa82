package basetest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// SetIsolatedAWSEnv makes vars the AWS SDK's only configuration for the duration of the test. It unsets all other AWS_
// variables and disables the shared config files and the instance metadata service.
func SetIsolatedAWSEnv(t *testing.T, vars map[string]string) {
	t.Helper()
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "") // Setenv restores the original value when the test ends.
			// Unset it too, because the SDK treats an empty endpoint variable differently from an unset one.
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
