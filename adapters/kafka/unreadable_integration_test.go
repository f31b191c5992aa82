//go:build integration

package kafka_test

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A broker with default settings accepts both kinds of batch.
func TestServerSEC01_UnreadableBatchBecomesAStub(t *testing.T) {
	x, _ := serverTeam(t, 1, nil)
	x.passesUnreadable(22<<20, kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	x, _ = serverTeam(t, 1, nil)
	x.passesUnreadable(1000, kgo.WithCompressor(wideWindow{}))
}

// wideWindow writes a valid zstd frame (RFC 8878) that asks for a window of 128 MiB, as level 22 does.
type wideWindow struct{}

// Compress implements [kgo.Compressor] with one run-length block for each run of equal bytes.
func (wideWindow) Compress(_ *bytes.Buffer, src []byte, _ ...kgo.CompressFlag) ([]byte, kgo.CompressionCodecType) {
	out := []byte{0x28, 0xb5, 0x2f, 0xfd, 0, 17 << 3}
	for len(src) > 0 {
		n := byte(1)
		for int(n) < min(len(src), 31) && src[n] == src[0] {
			n++
		}
		out, src = append(out, n<<3|2, 0, 0, src[0]), src[n:]
	}
	return append(out, 1, 0, 0), kgo.CodecZstd
}
