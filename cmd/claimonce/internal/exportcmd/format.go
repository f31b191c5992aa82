package exportcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/csv"
	"encoding/json"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/csvcell"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file formats records for the export command, as JSON lines or as CSV that is safe to open in a spreadsheet. A
// record holds an operation's state, its handler's result, and its steps: one for each side effect, such as a payment.

// An exportLine is one record in an export. Scripts depend on the JSON field names.
type exportLine struct {
	recordjson.Record

	MayHaveEffect bool            `json:"may_have_effect,omitempty"`
	Result        *exportedResult `json:"result,omitempty"` // shadows recordjson.Record.Result, whose body is in base64

	Messages []exportedMessage `json:"messages,omitempty"` // likewise shadows recordjson.Record.Messages
}

// An exportTotal is the last line of an export that holds all the records of one operation. Without it, import could
// not tell that records are missing.
type exportTotal struct {
	TotalRecords int `json:"total_records"`
}

// An exportedResult is a handler's result in an export. The body is included only with --result.
type exportedResult struct {
	Status      int               `json:"status,omitempty"`
	ContentType string            `json:"content_type,omitempty"`
	Headers     map[string]string `json:"headers,omitempty"`
	exportedBody
}

// Reasons why an export has no readable body.
const (
	omittedUndecodable = "sealed_or_corrupt"
	omittedTooLong     = "too_long_for_a_cell"
)

// An exportedBody holds the body of a result or an outbox message in at most one of JSON, Text, Base64 and Stored.
type exportedBody struct {
	JSON          json.RawMessage      `json:"json,omitempty"`
	Text          string               `json:"text,omitempty"`
	Base64        []byte               `json:"base64,omitempty"`  // used if the body is not valid UTF-8
	OmittedReason string               `json:"omitted,omitempty"` // why JSON, Text and Base64 are all empty
	Stored        *undecodedResultBody `json:"stored,omitempty"`
}

// An undecodedResultBody is a result body that this program cannot decode, exactly as it is stored in the table. An
// encrypted ("sealed") body stays encrypted.
type undecodedResultBody struct {
	Body       []byte `json:"body,omitempty"` // in base64
	Encoding   string `json:"encoding,omitempty"`
	Size       int    `json:"size,omitempty"`
	Blob       string `json:"blob,omitempty"`
	BlobDigest []byte `json:"blob_digest,omitempty"`
}

func (e *exportCmd) buildLine(ctx context.Context, rec store.Record) exportLine {
	line := exportLine{Record: recordjson.New(&e.DB.Client, rec), MayHaveEffect: triage.UnsafeToRepeat(rec)}
	if res := rec.Result; res != nil {
		line.Result = &exportedResult{Status: res.Status, ContentType: res.ContentType}
		line.Result.OmittedReason = res.Omitted
	} else if rec.Imported {
		line.Result = &exportedResult{exportedBody: exportedBody{OmittedReason: "imported"}}
	}
	if !e.withResult {
		for i := range line.Events { // An error can quote the request, even if the operation succeeded in the end.
			line.Events[i].Text = ""
		}
		return line
	}
	line.Steps = recordjson.NewSteps(e.DB.Client.DescribeStepsWithIDs(rec))
	if rec.Result != nil {
		e.addResultBody(ctx, line.Result, rec)
		line.Messages = e.exportMessages(ctx, rec)
	}
	return line
}

// addResultBody adds the headers and body of rec's result to the exported result. A body that cannot be decoded is
// exported in its stored form, so that --remove loses nothing.
func (e *exportCmd) addResultBody(ctx context.Context, dst *exportedResult, rec store.Record) {
	stored := rec.Result
	dst.Headers = stored.Headers
	res, err := e.DB.Client.LoadResult(ctx, rec)
	switch {
	case stored.Blob != "":
		dst.OmittedReason = "in_blob_store"
	case err != nil || res.Unavailable:
		dst.OmittedReason = omittedUndecodable
	default:
		dst.OmittedReason = res.Omitted
		dst.setBody(dst.ContentType, res.Body)
	}
	if dst.OmittedReason != "" && (len(stored.Body) > 0 || stored.Blob != "") {
		dst.Stored = &undecodedResultBody{stored.Body, stored.Encoding, stored.Size, stored.Blob, stored.BlobDigest}
	}
}

func (r *exportedBody) setBody(contentType string, body []byte) {
	mayBeJSON := contentType == "" || strings.Contains(strings.ToLower(contentType), "json")
	switch {
	case !utf8.Valid(body):
		r.Base64 = body
	case mayBeJSON && json.Valid(body) && readableByJQ(body):
		r.JSON = body
	default:
		r.Text = string(body)
	}
}

// maxJSONDepth is a nesting depth that is safe for jq 1.6, which allows 256 levels and counts each object as two.
const maxJSONDepth = 100

var (
	jsonStringPattern = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	// jsonEscapePattern matches a surrogate pair, an unpaired surrogate (captured), or any other escape sequence.
	jsonEscapePattern = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f])|\\.`)
)

// readableByJQ reports whether jq can parse body, which must be valid JSON. jq gives up on the rest of the file if it
// finds deep nesting or an unpaired surrogate. JavaScript produces unpaired surrogates when it truncates a string in
// the middle of an emoji.
func readableByJQ(body []byte) bool {
	for _, escape := range jsonEscapePattern.FindAllSubmatch(body, -1) {
		if surrogate := escape[1]; surrogate != nil {
			return false
		}
	}
	depth := 0
	for _, b := range jsonStringPattern.ReplaceAll(body, nil) {
		switch b {
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		}
		if depth > maxJSONDepth {
			return false
		}
	}
	return true
}

func writeJSONLines(w io.Writer, lines []exportLine) error {
	encoder := json.NewEncoder(termtext.NewSafeWriter(w)) // The file may be viewed in a terminal.
	encoder.SetEscapeHTML(false)
	for _, line := range lines {
		if err := encoder.Encode(line); err != nil {
			return err
		}
	}
	return nil
}

const (
	// Without a byte order mark, Excel decodes the file with the system code page instead of UTF-8.
	byteOrderMark = "\ufeff"
	// An Excel cell holds at most 32,767 characters. This lower limit leaves room for escaping.
	maxCellLength = 16000
)

// A csvRow collects the cells of one row together with the names of their columns, so that the two cannot drift apart.
type csvRow struct{ names, cells []string }

func (r *csvRow) add(name, text string) {
	r.names = append(r.names, csvcell.EscapeFormula(name))
	r.cells = append(r.cells, csvcell.EscapeFormula(text))
}

func (e *exportCmd) writeCSV(out *bytes.Buffer, lines []exportLine, withHeader bool) error {
	var rows [][]string
	if withHeader {
		out.WriteString(byteOrderMark)
		rows = append(rows, e.buildCSVRow(exportLine{}, recordjson.Step{}).names)
	}
	for _, line := range lines {
		steps := []recordjson.Step{{}} // Every record gets a row, even if it has no steps.
		if e.perStep && len(line.Steps) > 0 {
			steps = line.Steps
		}
		for _, step := range steps {
			rows = append(rows, e.buildCSVRow(line, step).cells)
		}
	}
	return csv.NewWriter(out).WriteAll(rows)
}

// buildCSVRow returns the row for a record or, with --per-step, for one of its steps.
func (e *exportCmd) buildCSVRow(line exportLine, step recordjson.Step) *csvRow {
	row := &csvRow{}
	row.add("operation", line.Operation)
	row.add("tenant", line.Tenant)
	row.add("key", line.Key)
	row.add("state", string(line.State))
	row.add("partial", strconv.FormatBool(line.Partial))
	row.add("may_have_effect", strconv.FormatBool(line.MayHaveEffect || line.SuccessRejected))
	row.add("created_utc", spreadsheetTime(line.CreatedAt))
	row.add("ended_utc", spreadsheetTime(line.EndedAt))
	for _, name := range e.labels {
		row.add("label_"+name, line.Labels[name])
	}
	if e.perStep {
		e.addStepColumns(row, step)
	} else {
		e.addCompletedStepColumns(row, line.Steps)
		addDeclinedStepColumns(row, line.Steps)
	}
	if e.withResult {
		text, omittedReason := resultCell(line.Result)
		row.add("result", text)
		row.add("result_omitted", omittedReason)
	}
	row.add("reason", line.Reason)
	row.add("ended_by", line.EndedBy)
	row.add("imported", strconv.FormatBool(line.Imported))
	row.add("labels", labelsCell(line.Labels))
	row.add("id", line.ID)
	if e.withResult {
		row.add("messages", messagesCell(line.Messages))
	}
	row.add("history", historyCell(line.Events))
	return row
}

// historyCell puts each entry on a line of its own.
func historyCell(events []recordjson.HistoryEntry) string {
	var entries []store.HistoryEntry
	for _, e := range events {
		entries = append(entries, store.HistoryEntry(e))
	}
	var lines []string
	for _, line := range triage.DescribeHistory(entries) {
		lines = append(lines, strings.TrimSpace(spreadsheetTime(line.At)+" "+termtext.Sanitize(line.String())))
	}
	return strings.Join(lines, "\n")
}

func (e *exportCmd) addStepColumns(row *csvRow, step recordjson.Step) {
	row.add("step", step.Name)
	row.add("step_state", step.State)
	row.add("step_started_utc", spreadsheetTime(step.StartedAt))
	row.add("downstream_keys", strings.Join(step.DownstreamKeys, " "))
	if e.withResult {
		row.add("provider_id", step.ProviderID)
	}
	row.add("decline_reason", step.DeclineReason)
}

// addCompletedStepColumns lists the steps that took effect, and their ids in the same order.
func (e *exportCmd) addCompletedStepColumns(row *csvRow, steps []recordjson.Step) {
	var names, ids []string
	for _, step := range steps {
		if step.State == store.StepCompleted.String() {
			names = append(names, step.Name)
			ids = append(ids, cmp.Or(step.ProviderID, "?"))
		}
	}
	row.add("completed_steps", strings.Join(names, " "))
	if e.withResult {
		row.add("provider_ids", strings.Join(ids, " "))
	}
}

func addDeclinedStepColumns(row *csvRow, steps []recordjson.Step) {
	var names []string
	for _, step := range steps {
		if step.State == store.StepDeclined.String() {
			names = append(names, step.Name)
		}
	}
	row.add("declined_steps", strings.Join(names, " "))
}

func resultCell(res *exportedResult) (text, omittedReason string) {
	if res == nil {
		return "", ""
	}
	text = res.Text
	if len(res.JSON) > 0 && json.Unmarshal(res.JSON, &text) != nil { // Unquote a JSON string.
		text = string(res.JSON)
	}
	switch {
	case len(res.Base64) > 0:
		return "", "not_text"
	case len(text) > maxCellLength:
		return "", omittedTooLong
	}
	return text, res.OmittedReason
}

func labelsCell(labels map[string]string) string {
	if len(labels) == 0 {
		return ""
	}
	return jsonCell(labels)
}

// spreadsheetTime formats t in UTC without the "T" and time zone of RFC 3339, which would make a spreadsheet treat the
// value as text.
func spreadsheetTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.DateTime)
}
