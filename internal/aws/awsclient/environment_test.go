package awsclient_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestMFAAdviceNamesTheProfileForTheShell(t *testing.T) {
	const role = "role_arn = arn:aws:iam::111111111111:role/ops\nsource_profile = base\n" +
		"mfa_serial = arn:aws:iam::111111111111:mfa/ann\n"
	const profiles = "[profile base]\naws_access_key_id = test\naws_secret_access_key = test\n" +
		"[default]\n" + role + "[profile ops]\n" + role + "[profile ann's $team]\n" + role
	file := filepath.Join(t.TempDir(), "config")
	basetest.Must(t, os.WriteFile(file, []byte(profiles), 0o600))
	for profile, quoted := range map[string]string{"": `'default'`, "ops": `'ops'`, "ann's $team": `'ann'\''s $team'`} {
		t.Run(quoted, func(t *testing.T) {
			basetest.SetIsolatedAWSEnv(t, map[string]string{"AWS_CONFIG_FILE": file, "AWS_PROFILE": profile})
			_, _, err := awsclient.LoadConfig(t.Context(), "SQS")
			want := `eval "$(aws configure export-credentials --profile ` + quoted + ` --format env)"`
			if !errors.Is(err, config.AssumeRoleTokenProviderNotSetError{}) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want the SDK's error with advice to run %s", err, want)
			}
		})
	}
}

// Only the clients that fetch credentials may go without idle connections.
func TestLoadedConfigReusesConnections(t *testing.T) {
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_REGION": "eu-west-1", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	})
	cfg, _, err := awsclient.LoadConfig(t.Context(), "SQS")
	basetest.Must(t, err)
	if client, ok := cfg.HTTPClient.(*awshttp.BuildableClient); !ok || client.GetTransport().DisableKeepAlives {
		t.Errorf("got a %T, want the SDK's client with keep-alives", cfg.HTTPClient)
	}
}
