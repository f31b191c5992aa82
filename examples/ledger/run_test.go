//go:build long

package main

import (
	"bytes"
	"strings"
	"testing"
)

// What the example shows: a duplicate, an entry that is refused.
func TestExample(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	if err := run(t.Context(), nil, &out, t.Output()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"entry-1      answered from its record",
		"entry-2      done",
		"entry-3      dead letter: body_malformed",
		"4 messages for 3 operations\nrows of \"account\" in the application's own table: 1\n" +
			"rows of \"entry\" in the application's own table: 2\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("it does not say %q:\n%s", want, out.String())
		}
	}
}
