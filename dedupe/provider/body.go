package provider

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// A judge that misses its code lets the status decide. It would then take "paid before" for a decline, or "refused" for
// a payment. So a judge gets the whole, readable body, or is not asked.

// maxBody bounds the memory of a judged response.
const maxBody = 1 << 20

var errConsumed = errors.New("the body is missing: call the judge before you read or close the body; " +
	"if your client hides it, or the provider sends none, use the judge's StatusError")

// peek returns the body for a judge, and leaves it readable from its start.
func peek(resp *http.Response) ([]byte, error) {
	switch {
	case resp.StatusCode == http.StatusNoContent: // HTTP/2 may report an unknown length even here.
		return nil, nil
	case resp.Body == nil && resp.ContentLength != 0:
		return nil, errConsumed
	case resp.Body == nil:
		return nil, nil
	}
	body, err := readLimited(resp.Body)
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(body), resp.Body), resp.Body}
	switch {
	case len(body) == 0 && err != nil:
		return nil, fmt.Errorf("%w: %w", errConsumed, err)
	case err != nil:
		return nil, err
	case seemsConsumed(resp, body):
		return nil, errConsumed
	}
	return decompressed(resp.Header.Values("Content-Encoding"), body)
}

// readLimited also returns what it has read before an error.
func readLimited(r io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r, maxBody+1))
	if err == nil && len(body) > maxBody {
		err = errors.New("the body exceeds 1 MiB")
	}
	return body, err
}

// seemsConsumed reports whether body is only what an earlier reader has left.
// An empty body of unknown length cannot be told from a consumed one.
func seemsConsumed(resp *http.Response, body []byte) bool {
	if resp.ContentLength < 0 {
		return len(bytes.TrimSpace(body)) == 0 // A JSON decoder may leave the last newline.
	}
	return int64(len(body)) < resp.ContentLength
}

// decompressed undoes gzip. net/http does that only if the request has no Accept-Encoding of its own.
func decompressed(header []string, body []byte) ([]byte, error) {
	codings := strings.ToLower(strings.Join(header, ","))
	if codings == "" || len(body) == 0 {
		return body, nil
	}
	for _, other := range [...]string{"br", "compress", "deflate", "zstd"} {
		if strings.Contains(codings, other) {
			return nil, fmt.Errorf("the body has the coding %s: remove the request's header Accept-Encoding", other)
		}
	}
	if !strings.Contains(codings, "gzip") {
		return body, nil
	}
	zip, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return readLimited(zip)
}
