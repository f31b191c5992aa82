package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A producer that makes a new key for each attempt asks for two operations, and no consumer can tell. It shows
// afterwards: one request has one fingerprint, whatever its key.
func TestOneRequestUnderTwoKeysShowsInTheExport(t *testing.T) {
	file := filepath.Join(t.TempDir(), "all.jsonl")
	onCall(t, func(t *testing.T, r *rig) {
		r.secret = []byte("0123456789abcdef")
		r.leave("first", false, nil)
		r.leave("again", false, nil)
		r.does("export "+file, 0)
		lines, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		keys := map[string][]string{}
		for line := range strings.Lines(string(lines)) {
			var a exportLine
			if err := json.Unmarshal([]byte(line), &a); err != nil {
				t.Fatal(err)
			}
			keys[a.Fingerprint] = append(keys[a.Fingerprint], a.Key)
		}
		if len(keys) != 1 || keys[""] != nil {
			t.Errorf("got keys by fingerprint %v, want both under one", keys)
		}
	})
}
