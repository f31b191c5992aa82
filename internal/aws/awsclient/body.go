package awsclient

import (
	"bytes"
	"io"
	"slices"
)

// maxPreallocBytes keeps a wrong Content-Length from causing a huge allocation. DynamoDB and SQS send less.
const maxPreallocBytes = 16 << 20

// readAndClose reads and closes an HTTP body. Unlike [io.ReadAll], it allocates only once if the length is known. size
// is the expected length in bytes, or -1.
func readAndClose(body io.ReadCloser, size int64) ([]byte, error) {
	b := make([]byte, 0, min(max(size, 0), maxPreallocBytes)+1) // One more byte lets Read report the end.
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
