package awsclient_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

type stubHTTPClient struct{ body io.Reader }

func (r stubHTTPClient) Do(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, ContentLength: 40, Body: io.NopCloser(r.body)}, nil
}

// A truncated response body must make Do fail. Otherwise the SDK would report a decoding error, which it never retries.
func TestTruncatedResponseFailsTheRequest(t *testing.T) {
	t.Parallel()
	get := func(body io.Reader) (*http.Response, error) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://127.0.0.1/", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		return awsclient.NewBufferingHTTPClient(stubHTTPClient{body}).Do(req)
	}
	cut := io.MultiReader(strings.NewReader("half an answ"), iotest.ErrReader(io.ErrUnexpectedEOF))
	resp, err := get(cut)
	if err == nil {
		_ = resp.Body.Close()
	}
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want io.ErrUnexpectedEOF from Do", err)
	}
	resp, err = get(strings.NewReader("a whole response"))
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(resp.Body)
	if cerr := resp.Body.Close(); string(got) != "a whole response" || err != nil || cerr != nil {
		t.Errorf("got %q, %v, %v", got, err, cerr)
	}
}
