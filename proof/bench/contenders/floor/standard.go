package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/claimonce/claimonce/internal/awshttp"
	"github.com/claimonce/claimonce/proof/bench/task"
)

// A standard caller uses the SDK's HTTP client and signer, and signs the headers that the SDK signs.
// The direct path must do the same, so this shows the least that it could cost.
type standard struct {
	aws.Config

	name, target string
	signer       *v4.Signer
}

func newStandard(t task.Task, name, target string) caller {
	return &standard{t.AWS(), name, target, v4.NewSigner()}
}

func (s *standard) callf(ctx context.Context, operation string, out any, format string, args ...any) error {
	req, err := s.request(ctx, operation, fmt.Appendf(nil, format, args...))
	if err != nil {
		return err
	}
	resp, err := s.HTTPClient.Do(req) //nolint:bodyclose // ReadAll closes it.
	if err != nil {
		return err
	}
	switch body, err := awshttp.ReadAll(resp.Body, resp.ContentLength); {
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("the call failed: %s", body)
	case err != nil || out == nil:
		return err
	default:
		return json.Unmarshal(body, out)
	}
}

func (s *standard) request(ctx context.Context, operation string, body []byte) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, *s.BaseEndpoint, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{
		"Accept-Encoding": {"identity"}, "Content-Type": {"application/x-amz-json-1.0"},
		"Amz-Sdk-Invocation-Id": {rand.Text()}, "Amz-Sdk-Request": {"attempt=1; max=3"},
		"X-Amz-Target": {s.target + "." + operation},
	}
	creds, sum := aws.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, sha256.Sum256(body)
	return req, s.signer.SignHTTP(ctx, creds, req, hex.EncodeToString(sum[:]), s.name, s.Region, time.Now())
}
