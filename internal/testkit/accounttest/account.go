// Package accounttest lets tests/verifyaws run a package's integration tests in a real AWS account.
//
// Only a flag of the test binary enables this. An environment variable could be left over in a shell, and would then
// send an ordinary test run to AWS.
package accounttest

import (
	"context"
	"crypto/rand"
	"flag"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
)

var prefix = flag.String("aws-account-prefix", "",
	"run in your AWS account, and leave resources with this `prefix` behind; use make verify-aws, which deletes them")

// Enabled reports whether the tests run in an AWS account.
func Enabled() bool { return *prefix != "" }

// UniqueName returns a name for a new queue or table, which ends with label and 12 random characters. A test that runs
// in an account must use it for every resource, because verifyaws finds what to delete by the name's prefix.
func UniqueName(label string) string { return *prefix + label + strings.ToLower(rand.Text()[:12]) }

// loadConfig runs once, so that hundreds of clients don't each assume a role or start a credential helper.
var loadConfig = sync.OnceValues(func() (aws.Config, error) { return config.LoadDefaultConfig(context.Background()) })

// Config returns the user's AWS configuration. It fails the test unless [Enabled] reports true.
func Config(t *testing.T) aws.Config {
	t.Helper()
	if !Enabled() {
		t.Fatal("accounttest: a test may use the AWS account only if -aws-account-prefix is set")
	}
	cfg, err := loadConfig()
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// EmulatorOnly skips the test if it would run in an AWS account.
func EmulatorOnly(t *testing.T, reason string) {
	t.Helper()
	if Enabled() {
		t.Skip("runs only on emulators, because " + reason)
	}
}
