package edge

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/url"
	"strings"

	"github.com/claimonce/claimonce/internal/engine"
)

// Clients spell one request in several ways. This file picks one spelling, so that a retry does not get 422.
// Fields are sorted by name, and fields of one name keep their order. Text that cannot be parsed stays as it is.

// canonicalTarget returns the path and the query.
func canonicalTarget(u *url.URL) string {
	segments := strings.Split(u.EscapedPath(), "/")
	for i, segment := range segments {
		if text, err := url.PathUnescape(segment); err == nil {
			segments[i] = url.PathEscape(text)
		}
	}
	target := strings.Join(segments, "/")
	if u.RawQuery != "" {
		target += "?" + canonicalForm(u.RawQuery)
	}
	return target
}

// bodyDigest identifies a body that is not JSON.
func bodyDigest(contentType string, body []byte) [sha256.Size]byte {
	switch kind, parameters, _ := mime.ParseMediaType(contentType); {
	case kind == "application/x-www-form-urlencoded":
		body = []byte(canonicalForm(string(body)))
	case strings.HasPrefix(kind, "multipart/"):
		body = canonicalParts(body, parameters["boundary"], maxNesting)
	}
	return sha256.Sum256(body)
}

func canonicalForm(text string) string {
	fields := url.Values{}
	for pair := range strings.SplitSeq(text, "&") {
		field, err := url.ParseQuery(pair)
		if err != nil {
			return text
		}
		for name := range field {
			fields.Add(listName(name), field.Encode())
		}
	}
	return fields.Encode()
}

// listName gives p[][to] and p[][cents] one name, because their order tells Rails which of them belong together.
func listName(field string) string {
	name, _, _ := strings.Cut(field, "[]")
	return name
}

// maxNesting limits how often a body is parsed. A part of a form or of a batch can have parts of its own.
const maxNesting = 2

// canonicalParts leaves out the boundary, which many clients choose anew for each attempt.
// It does the same inside parts, down to the given depth.
func canonicalParts(body []byte, boundary string, depth int) []byte {
	parts, fields := multipart.NewReader(bytes.NewReader(body), boundary), url.Values{}
	for {
		part, err := parts.NextRawPart()
		if err == io.EOF { //nolint:errorlint // A wrapped EOF means a missing last boundary.
			return []byte(fields.Encode())
		}
		if err != nil {
			return body
		}
		content, err := io.ReadAll(part)
		if err != nil {
			return body
		}
		kind, parameters, _ := mime.ParseMediaType(part.Header.Get("Content-Type"))
		if depth > 0 && strings.HasPrefix(kind, "multipart/") {
			content = canonicalParts(content, parameters["boundary"], depth-1)
			delete(parameters, "boundary")
			part.Header.Set("Content-Type", mime.FormatMediaType(kind, parameters))
		}
		digest := sha256.New()
		// Package fmt sorts a map's keys. Without the plus, the text would depend on Go's version of Unicode.
		fmt.Fprintf(digest, "%+q", part.Header)
		digest.Write(content)
		fields.Add(listName(part.FormName()), string(digest.Sum(nil)))
	}
}

// request fingerprints a request whose body is JSON.
func (x *exchange) request(body []byte) (engine.Request, error) {
	if x.cfg.Webhook != nil {
		return x.webhookRequest(body)
	}
	return x.ledger.EdgeRequest(x.key, x.r.Method, canonicalTarget(x.r.URL), body)
}
