package root

import (
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

func inUTF16(order binary.AppendByteOrder, text string) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune(byteOrderMark + text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return string(encoded)
}

func textOf(stdin io.Reader, limit int64) (string, error) {
	var text strings.Builder
	err := (&app{stdin: stdin}).readText("-", limit, func(r io.Reader) error {
		_, err := io.Copy(&text, r)
		return err
	})
	return text.String(), err
}

func TestOnlyAByteOrderMarkChangesHowTextIsDecoded(t *testing.T) {
	t.Parallel()
	const text = "ref\tid\r\n€𝄞\t1\r\n"
	for name, c := range map[string]struct{ file, want string }{
		"UTF-8":                {text, text},
		"UTF-8 with a mark":    {byteOrderMark + text, text},
		"little-endian UTF-16": {inUTF16(binary.LittleEndian, text), text},
		"big-endian UTF-16":    {inUTF16(binary.BigEndian, text), text},
		"Latin-1":              {"M\xfcller\n", "M\xfcller\n"},
		"Latin-1 after a mark": {byteOrderMark + "M\xfcller\n", "M\xfcller\n"},
		"empty":                {"", ""},
	} {
		if got, err := textOf(iotest.OneByteReader(strings.NewReader(c.file)), 100); err != nil || got != c.want {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, c.want)
		}
	}
}

func TestTextIsReadUpToItsLimitsAndRefusedBeyondThem(t *testing.T) {
	t.Parallel()
	longest := strings.Repeat("a", maxLineBytes)
	for name, c := range map[string]struct {
		text  string
		limit int64
		want  string
	}{
		"the largest file":  {strings.Repeat("a\n", 512), 1 << 10, ""},
		"one byte more":     {strings.Repeat("a\n", 512) + "a", 1 << 10, "larger than the limit of 1 KiB"},
		"the longest lines": {longest + "\r" + longest + "\nb", maxStatementBytes, ""},
		"a longer line": {
			"a\r\nb\n" + longest + "a\n", maxStatementBytes, "line 3 is longer than the limit of 16 MiB",
		},
	} {
		got, err := textOf(strings.NewReader(c.text), c.limit)
		if c.want == "" && (err != nil || got != c.text) {
			t.Errorf("%s: got %d bytes and %v, want all %d", name, len(got), err, len(c.text))
		}
		if c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestEveryCommandRefusesAHugeFile(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"zeros", "zeros.jsonl", "out.jsonl" + checkpointSuffix} {
		path := filepath.Join(dir, name)
		basetest.Must(t, os.WriteFile(path, nil, 0o600))
		basetest.Must(t, os.Truncate(path, 3<<30)) // A sparse file takes no space.
	}
	const send = "send --brokers 127.0.0.1:1 --topic refunds k {} "
	const bulk = " -o refund --reason why --state failed --as-of 1999-01-01T00:00:00Z --keys "
	withCLI(t, func(t *testing.T, h *harness) {
		small := h.file("bank.csv", "id,reference\n1,a\n")
		for line, want := range map[string]string{
			"import -o refund --reason why DIR/zeros":                            "limit of 512 MiB",
			"import -o refund --reason why DIR/zeros.jsonl":                      "one JSON object per line",
			"allow-retry" + bulk + "DIR/zeros":                                   "limit of 512 MiB",
			"compare -o refund --step pay --paid id=1 --keys DIR/zeros " + small: "limit of 512 MiB",
			"compare -o refund --from 1999-01-01 --to 1999-01-02 DIR/zeros":      "limit of 2 GiB",
			"resolve k -o refund --reason why --result DIR/zeros":                "limit of 256 KiB",
			"export --resume DIR/out.jsonl":                                      "limit of 16 MiB",
			send + "--tls-ca DIR/zeros":                                          "limit of 16 MiB",
			send + "--tls-cert DIR/zeros --tls-key " + small:                     "limit of 16 MiB",
			send + "--tls-key DIR/zeros --tls-cert " + small:                     "limit of 16 MiB",
		} {
			code, _, stderr := h.run(strings.ReplaceAll(line, "DIR", dir))
			if code == exitOK || !strings.Contains(stderr, want) {
				t.Errorf("%s: got exit %d and %s, want %q", line, code, stderr, want)
			}
		}
	})
}

func TestHugeKeyListOrStatementIsRefusedWithAdviceToSplitIt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "zeros")
	basetest.Must(t, os.WriteFile(path, nil, 0o600))
	basetest.Must(t, os.Truncate(path, 3<<30))
	withCLI(t, func(t *testing.T, h *harness) {
		for line, want := range map[string]string{
			"import -o refund --reason why ":                       "run the command for each part",
			"compare -o refund --from 1999-01-01 --to 1999-01-02 ": "pass them all to one command",
		} {
			_, _, stderr := h.run(line + path)
			wantTexts(t, stderr, want)
		}
	})
}

func TestImportReadsAKeyListInUTF16(t *testing.T) {
	for _, text := range []string{"größe\r\n", "tenant\tkey\r\nacme\tgröße\r\n"} {
		withCLI(t, func(_ *testing.T, h *harness) {
			h.input = inUTF16(binary.LittleEndian, text)
			h.exec("import -o refund -t acme --reason paid --yes -", exitOK)
			h.wantState(keyOf("größe"), store.StateCompleted)
		})
	}
}

func TestHelpStatesEveryLimit(t *testing.T) {
	t.Parallel()
	for file, limit := range map[string]int64{
		"key list": maxKeyListBytes, "statement": maxStatementBytes, "export to import": maxExportBytes,
		"result": maxResultBytes, "checkpoint": maxSmallFileBytes, "line of any file": maxLineBytes,
	} {
		wantTexts(t, strings.Join(strings.Fields(fileLimitsHelp), " "), file+" "+formatLimit(limit))
	}
}
