package main

import (
	"bytes"
	"testing"
)

func TestWrongFlags(t *testing.T) {
	t.Parallel()
	if err := run(t.Context(), []string{"now"}, new(bytes.Buffer), t.Output()); err == nil {
		t.Error("an argument that means nothing is taken")
	}
}
