package clients_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go/logging"

	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store"
)

// awsConfig returns a configuration that sends all requests to b, regardless of their host.
func awsConfig(b *bank) aws.Config {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		dialer := tls.Dialer{Config: b.Client().Transport.(*http.Transport).TLSClientConfig}
		return dialer.DialContext(ctx, network, b.Listener.Addr().String())
	}
	return aws.Config{
		Region:       "eu-west-1",
		BaseEndpoint: new("https://sqs.test"),
		HTTPClient:   &http.Client{Transport: &http.Transport{DialContext: dial, DialTLSContext: dial}},
		Credentials:  credentials.NewStaticCredentialsProvider("id", "secret", ""),
		Logger:       logging.Nop{},
		Retryer:      func() aws.Retryer { return retry.AddWithMaxBackoffDelay(retry.NewStandard(), time.Millisecond) },
	}
}

// purge returns a PurgeQueue call, which stands in for any AWS call with a side effect.
func purge(cfg aws.Config) call {
	client := sqs.NewFromConfig(cfg)
	return func(ctx context.Context) error {
		_, err := client.PurgeQueue(ctx, &sqs.PurgeQueueInput{QueueUrl: new("https://sqs.test/1/q")})
		return err
	}
}

func TestAWSSDKPaysOnce(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]http.HandlerFunc{"500": status(500), "cut": cut} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantNoRetry(t, func() (*bank, call) {
				b := newBank(t, 1, first)
				return b, purge(awsConfig(b))
			})
		})
	}
}

func TestAWSDebugLoggingDoesNotBlockTheRequest(t *testing.T) {
	t.Parallel()
	b := newBank(t, 1, nil)
	cfg := awsConfig(b)
	cfg.ClientLogMode = aws.LogRequestWithBody
	b.want(t, guarded(t, purge(cfg)), completed, 1)
}

func TestAWSInstanceCredentialRequestsAreNotBlocked(t *testing.T) {
	t.Parallel()
	const roles = "/latest/meta-data/iam/security-credentials/"
	b := newBank(t, 1, nil)
	b.routes.HandleFunc("/latest/api/token", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "300")
		_, _ = io.WriteString(w, "token")
	})
	b.routes.HandleFunc(roles, respond("role"))
	b.routes.HandleFunc(roles+"role", respond(
		`{"Code": "Success", "AccessKeyId": "id", "SecretAccessKey": "secret", "Expiration": "2999-01-01T00:00:00Z"}`))
	cfg := awsConfig(b)
	cfg.Credentials = aws.NewCredentialsCache(ec2rolecreds.New(func(o *ec2rolecreds.Options) {
		o.Client = imds.New(imds.Options{
			HTTPClient: cfg.HTTPClient, Endpoint: "http://169.254.169.254",
			ClientEnableState: imds.ClientEnabled, DisableDefaultTimeout: true,
		})
	}))
	b.want(t, guarded(t, purge(cfg)), completed, 1)
}

const assumed = `<AssumeRoleResponse><AssumeRoleResult><Credentials>
	<AccessKeyId>id</AccessKeyId><SecretAccessKey>secret</SecretAccessKey><SessionToken>token</SessionToken>
	<Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`

func TestSTSRequestToACustomEndpointNeedsReadOnly(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		host     string
		readOnly bool
		want     store.State
		payments int32
	}{
		"public endpoint":                  {"sts.eu-west-1.amazonaws.com", false, completed, 1},
		"separate host":                    {"sts.test", false, unknown, 0},
		"same host, as in an emulator":     {"sqs.test", false, unknown, 0},
		"same host with provider.ReadOnly": {"sqs.test", true, completed, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBank(t, 1, nil)
			b.routes.HandleFunc("/sts/", respond(assumed))
			cfg := awsConfig(b)
			endpoint := "https://" + c.host + "/sts/"
			client := sts.NewFromConfig(cfg, func(o *sts.Options) { o.BaseEndpoint = &endpoint })
			role := stscreds.NewAssumeRoleProvider(client, "arn:aws:iam::000000000000:role/payer")
			fetch := func(ctx context.Context) (aws.Credentials, error) {
				if c.readOnly {
					ctx = provider.ReadOnly(ctx)
				}
				return role.Retrieve(ctx)
			}
			cfg.Credentials = aws.NewCredentialsCache(aws.CredentialsProviderFunc(fetch))
			b.want(t, guarded(t, purge(cfg)), c.want, c.payments)
		})
	}
}

// withReadOnlyCredentials marks credential requests as read-only so that a step does not mistake them for retries.
func withReadOnlyCredentials(cfg aws.Config) aws.Config {
	cached := cfg.Credentials
	cfg.Credentials = aws.CredentialsProviderFunc(func(ctx context.Context) (aws.Credentials, error) {
		return cached.Retrieve(provider.ReadOnly(ctx))
	})
	return cfg
}

// A pod with an IAM role for its service account gets its credentials from STS, and may then assume a second role.
func TestTwoRequestsToSTSNeedReadOnlyCredentials(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		wrap     func(aws.Config) aws.Config
		want     store.State
		payments int32
	}{
		"plain credentials":     {func(cfg aws.Config) aws.Config { return cfg }, unknown, 0},
		"read-only credentials": {withReadOnlyCredentials, completed, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBank(t, 1, nil)
			b.routes.HandleFunc("/sts/", respond(assumed))
			cfg := awsConfig(b)
			for _, role := range []string{"pod", "payer"} {
				client := sts.NewFromConfig(cfg, func(o *sts.Options) { o.BaseEndpoint = new("https://sts.test/sts/") })
				assume := stscreds.NewAssumeRoleProvider(client, "arn:aws:iam::000000000000:role/"+role)
				cfg.Credentials = aws.NewCredentialsCache(assume)
			}
			b.want(t, guarded(t, purge(c.wrap(cfg))), c.want, c.payments)
		})
	}
}
