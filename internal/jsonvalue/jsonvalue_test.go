package jsonvalue_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/jsonvalue"
)

func TestErrorsNameTheFieldAndQuoteNothing(t *testing.T) {
	t.Parallel()
	type order struct {
		Cards map[string]struct{ Cents int } `json:"cards"`
		At    time.Time
	}
	for body, want := range map[string]string{
		`{"cards":{"secret":{"cents":"secret"}}}`: "the field cards.Cents at byte",
		`{"at":"secret"}`:                         "no JSON value of the type",
		`"secret"`:                                "the value at byte",
		`secret`:                                  "no valid JSON at byte 1",
		`{"secret"`:                               "ends too early",
		`{} "secret"`:                             "data after",
	} {
		_, err := jsonvalue.Decoder[order]()([]byte(body))
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q and nothing from the body", body, got, want)
		}
	}
}
