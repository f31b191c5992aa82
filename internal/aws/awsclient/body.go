package awsclient

import (
	"bytes"
	"io"
	"slices"
)

// maxPreallocBytes keeps an incorrect Content-Length from causing a huge allocation. DynamoDB and SQS responses are
// smaller than this.
const maxPreallocBytes = 16 << 20

// readAndClose reads and closes an HTTP body. Unlike [io.ReadAll], it allocates only once if the length is known. size
// is the expected length in bytes, or -1.
func readAndClose(body io.ReadCloser, size int64) ([]byte, error) {
	b := make([]byte, 0, min(max(size, 0), maxPreallocBytes)+1) // The extra byte avoids growing b just to read EOF.
	for {
		n, err := body.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
		switch {
		case err == io.EOF:
			return b, body.Close()
		case err != nil:
			_ = body.Close()
			return nil, err
		case len(b) == cap(b):
			b = slices.Grow(b, bytes.MinRead)
		}
	}
}
