package root_test

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
