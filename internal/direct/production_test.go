package direct_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	sdkhttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/testkit/directtest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestClientsFromTheEnvironmentTakeTheDirectPath(t *testing.T) {
	for _, setting := range os.Environ() {
		if name, _, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	const always = " REGION=eu-west-1 ACCESS_KEY_ID=key SECRET_ACCESS_KEY=secret SESSION_TOKEN=token" +
		" CONFIG_FILE=absent SHARED_CREDENTIALS_FILE=absent"
	for _, settings := range []string{
		"EXECUTION_ENV=AWS_ECS_FARGATE", "RETRY_MODE=adaptive MAX_ATTEMPTS=7", "DEFAULTS_MODE=in-region",
		"ACCOUNT_ID=111111111111 ACCOUNT_ID_ENDPOINT_MODE=required", "AUTH_SCHEME_PREFERENCE=sigv4a,sigv4",
		"USE_DUALSTACK_ENDPOINT=true USE_FIPS_ENDPOINT=true", "ENABLE_ENDPOINT_DISCOVERY=false",
		"ENDPOINT_URL_DYNAMODB=http://[::1]:8000/a%20b ENDPOINT_URL_SQS=https://sqs.example:8443/proxy/",
	} {
		t.Run(settings, func(t *testing.T) {
			for setting := range strings.FieldsSeq(settings + always) {
				name, value, _ := strings.Cut(setting, "=")
				t.Setenv("AWS_"+name, value)
			}
			synctest.Test(t, func(t *testing.T) {
				cfg, err := config.LoadDefaultConfig(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				cfg.HTTPClient = directtest.Watch(newServer(t), false, t.Errorf)
				for name, open := range callers {
					if _, err := open(t, cfg, false)(); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				}
			})
		})
	}
}

// A process that is paused before it reads a response learns a wrong time from it.
func TestPutSurvivesAnOldDate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		s.script = []fault{func(_ context.Context, r *reply) {
			r.header.Set("Date", time.Now().Add(-time.Hour).UTC().Format(http.TimeFormat))
		}}
		put := callers["put"](t, s.config(), false)
		for range 2 {
			if _, err := put(); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestClockJumpRepeatsNoStandardReceiveAndNoOtherError(t *testing.T) {
	t.Parallel()
	wantSame(t, callers["put"], func(s *server) { s.ahead, s.script = time.Hour, []fault{faults["denied"]} })
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		s.ahead = time.Hour
		_, _ = callers["standard queue"](t, s.config(), false)()
		if got := strings.Join(s.transcript, "\n"); strings.Count(got, "POST") != 1 {
			t.Errorf("got %s, want one request", got)
		}
	})
}

// The receive teaches the SDK the new time, but the delete still has the old one.
func TestDeleteSurvivesAClockJump(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		call := callers["FIFO queue"](t, s.config(), false)
		for _, s.ahead = range []time.Duration{0, time.Hour, 0} {
			if _, err := call(); err != nil {
				t.Errorf("with the server %v ahead: %v", s.ahead, err)
			}
		}
	})
}

// renewingRetryer stands for a rate limiter that waits until the credentials have expired.
type renewingRetryer struct {
	aws.RetryerV2

	renew func()
}

func (r renewingRetryer) GetAttemptToken(ctx context.Context) (func(error) error, error) {
	r.renew()
	return r.RetryerV2.GetAttemptToken(ctx)
}

func TestBothPathsSignAfterWaitingForTheRateLimiter(t *testing.T) {
	t.Parallel()
	var renew func()
	wantSame(t, func(t *testing.T, cfg aws.Config, sdkOnly bool) func() (any, error) {
		renew = func() {}
		cfg.Retryer = func() aws.Retryer { return renewingRetryer{retry.NewStandard(), func() { renew() }} }
		return callers["put"](t, cfg, sdkOnly)
	}, func(s *server) { renew = func() { s.creds.SessionToken += "+" } })
}

// Run it with -race: rehearsals, direct attempts and handovers overlap.
func TestConcurrentPutsOverTLSWhileCredentialsRotate(t *testing.T) {
	t.Parallel()
	const workers, each = 8, 20
	var requests atomic.Int64
	web := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := newServer(t)
		s.creds = session(r.Header.Get("X-Amz-Security-Token"))
		r.Header.Del("Content-Length") // The signer adds its own.
		s.noteRequest(r)
		if !strings.HasPrefix(r.Host, s.creds.AccountID+".ddb.") {
			t.Errorf("got a request to %s, want account %s", r.Host, s.creds.AccountID)
		}
		if requests.Add(1)%4 == 0 {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer web.Close()
	store, err := dynamo.New(dynamodb.New(options{
		Region: "eu-west-1", RetryMode: aws.RetryModeAdaptive, HTTPClient: clientOf(web),
		AccountIDEndpointMode: aws.AccountIDEndpointModePreferred,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return session(strconv.FormatInt(requests.Load()/50, 10)), nil
		}),
	}), "records", dynamo.Config{CallTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	var failures atomic.Int64
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for range each {
				if _, err := claim(t.Context(), store); err != nil {
					failures.Add(1)
				}
			}
		})
	}
	all.Wait()
	if n, failed := requests.Load(), failures.Load(); n != workers*each || failed != n/4 {
		t.Errorf("got %d requests and %d failures, want %d and a quarter", n, failed, workers*each)
	}
}

func session(id string) aws.Credentials {
	return aws.Credentials{AccessKeyID: id, SecretAccessKey: id, SessionToken: id, AccountID: fmt.Sprintf("%012s", id)}
}

// clientOf returns the SDK's HTTP client, which reaches web under any name.
func clientOf(web *httptest.Server) aws.HTTPClient {
	dialer := tls.Dialer{Config: web.Client().Transport.(*http.Transport).TLSClientConfig}
	return sdkhttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.Proxy = nil
		t.DialTLSContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, network, web.Listener.Addr().String())
		}
	})
}
