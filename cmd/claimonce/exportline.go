package main

import (
	"context"
	"encoding/json"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/store"
)

// An exportLine is one record in an export. Scripts depend on the JSON names.
type exportLine struct {
	view

	InDoubt bool            `json:"in_doubt,omitempty"`
	Result  *exportedResult `json:"result,omitempty"` // hides the view's, whose body is in base64
}

// An exportedResult has its body in at most one of JSON, Text, Base64 and Stored, and only with --result.
type exportedResult struct {
	Status      int               `json:"status,omitempty"`
	ContentType string            `json:"content_type,omitempty"`
	Headers     map[string]string `json:"headers,omitempty"`

	JSON    json.RawMessage `json:"json,omitempty"`
	Text    string          `json:"text,omitempty"`
	Base64  []byte          `json:"base64,omitempty"`  // neither JSON nor UTF-8
	Missing string          `json:"missing,omitempty"` // why none of these three is set
	Stored  *storedBody     `json:"stored,omitempty"`
}

// A storedBody is a body that the command line cannot read, as the table has it. A sealed body stays sealed.
type storedBody struct {
	Body       []byte `json:"body,omitempty"` // in base64
	Encoding   string `json:"encoding,omitempty"`
	Size       int    `json:"size,omitempty"`
	Blob       string `json:"blob,omitempty"`
	BlobDigest []byte `json:"blob_digest,omitempty"`
}

func (e *exporter) lineOf(ctx context.Context, rec store.Record) exportLine {
	line := exportLine{view: e.viewOf(rec), InDoubt: !rec.Finished() && rec.InDoubt()}
	if res := rec.Result; res != nil {
		line.Result = &exportedResult{Status: res.Status, ContentType: res.ContentType, Missing: res.Omitted}
	}
	if !e.withResult {
		return line
	}
	line.Steps = stepViews(e.desk.StepsWithIDs(rec))
	if rec.Result != nil {
		e.addBody(ctx, line.Result, rec)
	}
	return line
}

// addBody never fails. A body that cannot be read goes into the file as it is stored, so that --remove loses nothing.
func (e *exporter) addBody(ctx context.Context, to *exportedResult, rec store.Record) {
	stored := rec.Result
	to.Headers = stored.Headers
	res, err := e.desk.Result(ctx, rec)
	switch {
	case stored.Blob != "":
		to.Missing = "in_blob_store"
	case err != nil || res.Unavailable:
		to.Missing = "sealed_or_damaged"
	default:
		to.Missing = res.Omitted
		to.setBody(res.Body)
	}
	if to.Missing != "" && (len(stored.Body) > 0 || stored.Blob != "") {
		to.Stored = &storedBody{stored.Body, stored.Encoding, stored.Size, stored.Blob, stored.BlobDigest}
	}
}

func (r *exportedResult) setBody(body []byte) {
	mayBeJSON := r.ContentType == "" || strings.Contains(strings.ToLower(r.ContentType), "json")
	switch {
	case !utf8.Valid(body):
		r.Base64 = body
	case mayBeJSON && json.Valid(body) && readableByJQ(body):
		r.JSON = body
	default:
		r.Text = string(body)
	}
}

// deepestJSON is safe for jq 1.6, which stops at 256 levels and counts an object as two.
const deepestJSON = 100

var (
	jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	// The alternatives are a surrogate pair, half of one, and any other escape.
	jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f])|\\.`)
)

// readableByJQ is false for valid JSON at which jq stops reading the whole file: deep nesting, or half a surrogate
// pair. JavaScript writes such a half if it cuts a text inside an emoji.
func readableByJQ(body []byte) bool {
	for _, escape := range jsonEscape.FindAllSubmatch(body, -1) {
		if half := escape[1]; half != nil {
			return false
		}
	}
	depth := 0
	for _, b := range jsonString.ReplaceAll(body, nil) {
		switch b {
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		}
		if depth > deepestJSON {
			return false
		}
	}
	return true
}

func writeJSONLines(w io.Writer, lines []exportLine) error {
	encoder := json.NewEncoder(filter{w}) // Somebody will look at the file in a terminal.
	encoder.SetEscapeHTML(false)
	for _, line := range lines {
		if err := encoder.Encode(line); err != nil {
			return err
		}
	}
	return nil
}
