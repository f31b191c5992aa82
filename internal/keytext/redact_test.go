package keytext_test

import (
	"io/fs"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/store"
)

func TestLogAttrFormatsKeyFields(t *testing.T) {
	t.Parallel()
	longest := strings.Repeat("é", store.MaxKeyLength)
	for _, c := range []struct {
		key  store.Key
		raw  bool
		want string
	}{
		{store.Key{ID: "order-17"}, false, " key_hash=HASH"},
		{store.Key{Tenant: "acme", ID: "order-17"}, true, " tenant=acme key_hash=HASH key=order-17"},
		{store.Key{ID: longest}, true, " key_hash=HASH key=" + longest},
		{store.Key{ID: longest + "x"}, true, " key_hash=HASH key=" + longest + "…"},
		{store.Key{}, true, ""},
	} {
		var line strings.Builder
		slog.New(slog.NewTextHandler(&line, nil)).Info("failed", keytext.LogAttr(c.key, c.raw))
		want := "msg=failed" + strings.Replace(c.want, "HASH", c.key.Hash(), 1) + "\n"
		if !strings.HasSuffix(line.String(), want) {
			t.Errorf("got %q, want it to end in %q", &line, want)
		}
	}
}

func TestFormatKeyHidesRawKeyByDefault(t *testing.T) {
	t.Parallel()
	key := store.Key{ID: "order-17"}
	if got, want := keytext.FormatKey(key, false), "key hash "+key.Hash(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A log call that formats a key itself bypasses LogRawKeys, so it either always shows the raw key or never does.
func TestLogCallsDoNotFormatKeysDirectly(t *testing.T) {
	t.Parallel()
	byHand := regexp.MustCompile(`\.Hash\(\)|"(\w+_)?key(_hash)?",`)
	noLogLines := []string{
		"adapters/sqs/sendentry.go", // uses the hash for a FIFO group ID
		"ops/telemetry/trace.go",    // sets a span attribute
		// These files define LogValue methods for use in the application's own logs.
		"consumer/event.go", "dedupe/observe.go", "store/key.go", "store/record.go",
	}
	root := os.DirFS("../..")
	check := func(path string, _ fs.DirEntry, err error) error {
		isProgram := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		if err != nil || !isProgram || slices.Contains(noLogLines, path) {
			return err
		}
		text, err := fs.ReadFile(root, path)
		for i, line := range strings.Split(string(text), "\n") {
			if isColumn := strings.Contains(line, "{Name: "); byHand.MatchString(line) && !isColumn {
				t.Errorf("%s:%d: log the key with a KeyAttr method or keytext.LogAttr", path, i+1)
			}
		}
		return err
	}
	for _, dir := range []string{
		"adapters", "consumer", "dedupe", "internal/engine", "consumer/internal/worker", "ops/telemetry",
		"queue", "store",
	} {
		if err := fs.WalkDir(root, dir, check); err != nil {
			t.Error(err)
		}
	}
}
