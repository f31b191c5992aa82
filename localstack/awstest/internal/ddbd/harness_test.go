package ddbd_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd"
	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// obj is a decoded JSON object.
type obj = map[string]any

// harness wraps a server with one table, "ttt", which has the partition key pk (S) and an index "gsi1" on gpk (S) and
// gsk (N).
type harness struct {
	*testing.T
	srv *ddbd.Server
}

const createT = `{"TableName":"t","BillingMode":"PAY_PER_REQUEST",
	"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"gpk","AttributeType":"S"},
	{"AttributeName":"gsk","AttributeType":"N"}],
	"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"}],
	"GlobalSecondaryIndexes":[{"IndexName":"gsi1","Projection":{"ProjectionType":"ALL"},
		"KeySchema":[{"AttributeName":"gpk","KeyType":"HASH"},{"AttributeName":"gsk","KeyType":"RANGE"}]}]}`

func newHarness(t *testing.T) *harness {
	t.Helper()
	h := &harness{t, ddbd.New()}
	h.must("CreateTable", strings.Replace(createT, `"t"`, `"ttt"`, 1))
	return h
}

// call sends a request. It converts single quotes in body to double quotes and adds the default table name if needed.
func (h *harness) call(op, body string) (obj, *wire.Error) {
	h.Helper()
	body = strings.ReplaceAll(body, "'", `"`)
	if !strings.Contains(body, "TableName") && !strings.Contains(body, "Items") && op != "ListTables" {
		body = strings.Replace(strings.Replace(body, "{", `{"TableName":"ttt",`, 1), ",}", "}", 1)
	}
	out, werr := h.srv.Call(h.Context(), op, []byte(body))
	if werr != nil {
		return nil, werr
	}
	return h.decode(out), nil
}

func (h *harness) decode(v any) obj {
	h.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		h.Fatalf("marshal %T: %v", v, err)
	}
	var o obj
	if err := json.Unmarshal(b, &o); err != nil {
		h.Fatalf("decode %s: %v", b, err)
	}
	return o
}

// json encodes v as JSON for use in a request body.
func (h *harness) json(v any) string {
	h.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		h.Fatal(err)
	}
	return string(b)
}

func (h *harness) must(op, body string) obj {
	h.Helper()
	o, err := h.call(op, body)
	if err != nil {
		h.Fatalf("%s %s: %v", op, body, err)
	}
	return o
}

// rejected checks that a request fails with the given code, ignoring its namespace, and that the error text contains
// message.
func (h *harness) rejected(op, body, code, message string) *wire.Error {
	h.Helper()
	o, err := h.call(op, body)
	if err == nil {
		h.Fatalf("%s %s: got %v, want %s", op, body, o, code)
	}
	_, bare, _ := strings.Cut(err.Code, "#")
	if bare != code || !strings.Contains(err.Message, message) {
		h.Fatalf("%s %s:\n got %s: %s\nwant %s: %s", op, body, bare, err.Message, code, message)
	}
	return err
}

// same checks that got and want are equal as JSON. Single quotes in want are treated as double quotes.
func (h *harness) same(got any, want string) {
	h.Helper()
	b, err := json.Marshal(got)
	if err != nil {
		h.Fatal(err)
	}
	var w any
	if err := json.Unmarshal([]byte(strings.ReplaceAll(want, "'", `"`)), &w); err != nil {
		h.Fatalf("want %s: %v", want, err)
	}
	wb, err := json.Marshal(w)
	if err != nil {
		h.Fatal(err)
	}
	if string(b) != string(wb) {
		h.Errorf("\n got %s\nwant %s", b, wb)
	}
}

func (h *harness) item(pk string) any {
	h.Helper()
	return h.must("GetItem", `{'ConsistentRead':true,'Key':{'pk':{'S':'`+pk+`'}}}`)["Item"]
}
