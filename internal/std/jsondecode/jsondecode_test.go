package jsondecode_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/std/jsondecode"
)

func TestErrorsDescribeProblemWithoutQuotingBody(t *testing.T) {
	t.Parallel()
	type order struct {
		Cards map[string]struct{ Cents int } `json:"cards"`
		At    time.Time
	}
	for body, want := range map[string]string{
		`{"cards":{"secret":{"cents":"secret"}}}`: "is not valid for type int",
		`{"at":"secret"}`:                         "cannot decode the JSON value",
		`"secret"`:                                "the value at byte",
		`secret`:                                  "invalid JSON at byte 1",
		`{"secret"`:                               "unexpected end",
		`{} "secret"`:                             "data after",
	} {
		_, err := jsondecode.BodyDecodeFunc[order]()([]byte(body))
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q and nothing from the body", body, got, want)
		}
	}
}

func TestTypeErrorNamesOnlyDeclaredFields(t *testing.T) {
	t.Parallel()
	type list []list
	type order struct {
		*Money

		Amount int              `json:"amount,omitempty"`
		Lines  []*Money         `json:"lines"`
		Cards  map[string]Money `json:"cards"`
		Counts map[int]int      `json:"counts"`
		Lists  list             `json:"lists"`
		Next   *order           `json:"next"`
		Leaky  leaky
	}
	deep := strings.Repeat(`{"next":`, 100) + "1" + strings.Repeat("}", 100)
	for body, want := range map[string]string{
		`{"amount":"secret"}`:                     `in field "amount" is not valid for type int`,
		`{"AMOUNT":4242.5}`:                       `"amount"`,
		`{"cents":"secret"}`:                      `Cents"`,
		`{"lines":[{},{"cents":"secret"}]}`:       `"lines.Cents"`,
		`{"cards":{"secret":{"cents":"secret"}}}`: `"cards"`,
		`{"cards":{"cents.secret":1}}`:            `"cards"`,
		`{"counts":{"4242":"secret"}}`:            `"counts"`,
		`{"counts":{"secret":1}}`:                 `"counts"`,
		`{"lists":[[["secret"]]]}`:                `"lists"`,
		`{"next":{"amount":"secret"}}`:            `"next.amount"`,
		`{"leaky":"secret"}`:                      "is not valid for type int",
		deep:                                      `"` + strings.Repeat("next.", 8) + `next"`,
	} {
		_, err := jsondecode.Decode[*order]([]byte(body))
		got := fmt.Sprint(err)
		if !strings.Contains(got, want) || strings.Contains(got, "secret") || strings.Contains(got, "4242") {
			t.Errorf("%s: got %q, want %q and nothing from the body", body, got, want)
		}
	}
}

// leaky puts its input into the error's path, on every version of Go.
type leaky struct{}

// UnmarshalJSON implements [json.Unmarshaler].
func (*leaky) UnmarshalJSON(text []byte) error {
	return &json.UnmarshalTypeError{Field: string(text), Type: reflect.TypeFor[int]()}
}

type Money struct{ Cents int }

type lenient struct{ Cents int }

// UnmarshalJSON implements [json.Unmarshaler].
func (*lenient) UnmarshalJSON([]byte) error { return nil }

func wantDecoded[T any](t *testing.T, want error, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		if _, err := jsondecode.BodyDecodeFunc[T]()([]byte(body)); !errors.Is(err, want) {
			t.Errorf("%s into %v: got %v, want %v", body, reflect.TypeFor[T](), err, want)
		}
	}
}

func TestObjectMustMatchAtLeastOneField(t *testing.T) {
	t.Parallel()
	type refund struct {
		*Money

		Order   string `json:"order_id"`
		Skipped string `json:"-"`
		Count   int    `json:",string"`
		Kind    *string
		Fee     Money
	}
	fit := []string{
		`{}`, `null`, `{"x":1,"order_id":""}`, `{"ORDER_ID":""}`, `{"cents":0}`, `{"count":"0"}`, `{"kind":null}`,
		`{"\u212aind":null}`, `{"fee":{"x":1}}`,
	}
	unfit := []string{
		` {"payload":{"cents":1}} `, `{"Order":"a"}`, `{"Skipped":"a","-":"a"}`, `{"Money":{}}`, `{"":null}`,
	}
	wantDecoded[refund](t, nil, fit...)
	wantDecoded[**refund](t, nil, fit...)
	wantDecoded[refund](t, jsondecode.ErrNoMatchingField, unfit...)
	wantDecoded[**refund](t, jsondecode.ErrNoMatchingField, unfit...)
	wantDecoded[struct{ Extra any }](t, jsondecode.ErrNoMatchingField, unfit...)
	wantDecoded[struct{ cents int }](t, jsondecode.ErrNoMatchingField, `{"cents":1}`)

	wantDecoded[struct{}](t, nil, unfit...)
	wantDecoded[*struct{}](t, nil, unfit...)
	wantDecoded[map[string]any](t, nil, unfit...)
	wantDecoded[any](t, nil, unfit...)
	wantDecoded[json.RawMessage](t, nil, unfit...)
	wantDecoded[lenient](t, nil, unfit...)
}

func TestDecodingValidBodyAllocatesNoMoreThanUnmarshal(t *testing.T) {
	body, decode := []byte(`{"x":1,"cents":1}`), jsondecode.BodyDecodeFunc[Money]()
	want := testing.AllocsPerRun(100, func() { _ = json.Unmarshal(body, new(Money)) })
	if got := testing.AllocsPerRun(100, func() { _, _ = decode(body) }); got > want {
		t.Errorf("got %v allocations, want %v", got, want)
	}
}
