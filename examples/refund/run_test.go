//go:build long

package main

import (
	"bytes"
	"strings"
	"testing"
)

// What the example shows: a duplicate, an answer that came too late, a request that was lost, one that was late, a
// refusal, a provider that was down.
func TestExample(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	if err := run(t.Context(), nil, &out, t.Output()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"order-1      answered from its record",
		"order-2      done",
		"order-4      dead letter: operation_failed",
		"7 messages for 6 operations\nthe provider paid 5 times\n" +
			"rows of \"refund\" in the application's own table: 5\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("it does not say %q:\n%s", want, out.String())
		}
	}
}
