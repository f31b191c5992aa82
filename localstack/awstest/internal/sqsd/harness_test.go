package sqsd_test

import (
	"encoding/json"
	"testing"

	"github.com/claimonce/claimonce/localstack/awstest/internal/sqsd"
	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

const url = "http://host/000000000000/"

type fields = map[string]any

// harness calls the server directly, as the HTTP front end does, so tests can make requests that no SDK would send.
type harness struct {
	*testing.T

	server *sqsd.Server
}

func newHarness(t *testing.T) *harness {
	t.Helper()
	return &harness{t, sqsd.New("us-east-1", "000000000000")}
}

func (h *harness) try(op string, in fields) (fields, *wire.Error) {
	h.Helper()
	body, err := json.Marshal(in)
	if err != nil {
		h.Fatal(err)
	}
	out, apiErr := h.server.WithHost("host").Call(h.Context(), op, body)
	if apiErr != nil {
		return nil, apiErr
	}
	return h.decoded(out), nil
}

func (h *harness) decoded(out any) fields {
	h.Helper()
	data, err := json.Marshal(out)
	if err != nil {
		h.Fatal(err)
	}
	var f fields
	if err := json.Unmarshal(data, &f); err != nil {
		h.Fatal(err)
	}
	return f
}

func (h *harness) call(op string, in fields) fields {
	h.Helper()
	out, err := h.try(op, in)
	if err != nil {
		h.Fatalf("%s %v: %v", op, in, err)
	}
	return out
}

// wantCode checks that the call fails with status 400 and the given error code.
func (h *harness) wantCode(op string, in fields, want string) {
	h.Helper()
	_, err := h.try(op, in)
	if err == nil || err.Code != want || err.Status != 400 {
		h.Errorf("%s %.200v: got %v, want status 400 and code %s", op, in, err, want)
	}
}

func (h *harness) handles(in fields) []string {
	h.Helper()
	list, _ := h.call("ReceiveMessage", in)["Messages"].([]any)
	var out []string
	for _, m := range list {
		out = append(out, m.(fields)["ReceiptHandle"].(string))
	}
	return out
}
