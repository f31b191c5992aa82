package textfile

import (
	"encoding/binary"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
)

const byteOrderMark = "\ufeff"

func inUTF16(order binary.AppendByteOrder, text string) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune(byteOrderMark + text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return string(encoded)
}

func textOf(stdin io.Reader, limit int64) (string, error) {
	var text strings.Builder
	err := Read(stdin, "-", limit, func(r io.Reader) error {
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
		"the longest lines": {longest + "\r" + longest + "\nb", MaxStatementBytes, ""},
		"a longer line": {
			"a\r\nb\n" + longest + "a\n", MaxStatementBytes, "line 3 is longer than the limit of 16 MiB",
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

func TestHelpStatesEveryLimit(t *testing.T) {
	t.Parallel()
	help := strings.Join(strings.Fields(LimitsHelp), " ")
	for file, limit := range map[string]int64{
		"key list": MaxKeyListBytes, "statement": MaxStatementBytes, "export to import": MaxExportBytes,
		"result": MaxResultBytes, "checkpoint": maxSmallFileBytes, "line of any file": maxLineBytes,
	} {
		if want := file + " " + formatLimit(limit); !strings.Contains(help, want) {
			t.Errorf("got %s, want it to contain %q", LimitsHelp, want)
		}
	}
}
