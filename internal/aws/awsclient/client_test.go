package awsclient_test

import (
	"bytes"
	"io"
	"net/http"
	"testing"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

type spy struct{ body io.ReadCloser }

func (s *spy) Do(r *http.Request) (*http.Response, error) {
	s.body = r.Body
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

type closableReader struct{ *bytes.Reader }

func (closableReader) Close() error { return nil }

func TestDoSendsFullBodyWithoutModifyingRequest(t *testing.T) {
	t.Parallel()
	s := &spy{}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
		"http://127.0.0.1/", closableReader{bytes.NewReader([]byte("body"))})
	if err != nil {
		t.Fatal(err)
	}
	req.ContentLength = int64(len("body"))
	resp, err := awsclient.NewBufferingHTTPClient(s).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if got, err := io.ReadAll(s.body); err != nil || string(got) != "body" {
		t.Errorf("got %q, %v, want the whole body", got, err)
	}
	if _, ok := req.Body.(closableReader); !ok {
		t.Errorf("the caller's request was changed")
	}
}

func TestNewBufferingHTTPClientIsIdempotent(t *testing.T) {
	t.Parallel()
	once := awsclient.NewBufferingHTTPClient(&spy{})
	if twice := awsclient.NewBufferingHTTPClient(once); twice != once {
		t.Errorf("an already wrapped client was wrapped again")
	}
}
