package awshttp

import (
	"bytes"
	"io"
	"slices"
)

// Body returns a request or response body that [ReadAll] and [Client] need not copy.
func Body(b []byte) io.ReadCloser { return &inMemory{*bytes.NewBuffer(b)} }

type inMemory struct{ bytes.Buffer }

func (*inMemory) Close() error { return nil }

// largestBody: DynamoDB and SQS send less. A header alone must not make us allocate more.
const largestBody = 16 << 20

// ReadAll reads and closes a body, which may be nil. size is the expected length in bytes, or -1.
func ReadAll(body io.ReadCloser, size int64) ([]byte, error) {
	switch body := body.(type) {
	case nil:
		return nil, nil
	case *inMemory:
		return body.Bytes(), nil
	}
	b := make([]byte, 0, min(max(size, 0), largestBody)+1) // One more byte lets Read report the end.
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
