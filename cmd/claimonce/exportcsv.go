package main

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"encoding/json"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

const (
	// Without the byte order mark, Excel reads UTF-8 in the computer's own code page.
	byteOrderMark = "\ufeff"
	// Excel holds 32,767 characters in a cell. The rest leaves room for escapes.
	longestCell = 16000
)

// A csvRow collects the cells of one row together with the names of their columns, so that the two cannot drift apart.
type csvRow struct{ names, cells []string }

func (r *csvRow) add(name, text string) {
	r.names = append(r.names, inertCell(name))
	r.cells = append(r.cells, inertCell(text))
}

func (e *exporter) writeCSV(out *bytes.Buffer, lines []exportLine, withHeader bool) error {
	var rows [][]string
	if withHeader {
		out.WriteString(byteOrderMark)
		rows = append(rows, e.rowOf(exportLine{}, stepView{}).names)
	}
	for _, line := range lines {
		steps := []stepView{{}} // Every record gets a row, even without a step.
		if e.perStep && len(line.Steps) > 0 {
			steps = line.Steps
		}
		for _, step := range steps {
			rows = append(rows, e.rowOf(line, step).cells)
		}
	}
	return csv.NewWriter(out).WriteAll(rows)
}

// rowOf returns the row of a record, or with --per-step the row of one of its steps.
func (e *exporter) rowOf(line exportLine, step stepView) *csvRow {
	row := &csvRow{}
	row.add("operation", line.Operation)
	row.add("tenant", line.Tenant)
	row.add("key", line.Key)
	row.add("state", line.State)
	row.add("half_done", strconv.FormatBool(line.HalfDone))
	row.add("in_doubt", strconv.FormatBool(line.InDoubt))
	row.add("created_utc", spreadsheetTime(line.CreatedAt))
	row.add("ended_utc", spreadsheetTime(line.EndedAt))
	for _, name := range e.labels {
		row.add("label_"+name, line.Labels[name])
	}
	if e.perStep {
		e.addStep(row, step)
	} else {
		e.addFinishedSteps(row, line.Steps)
	}
	if e.withResult {
		text, missing := resultCell(line.Result)
		row.add("result", text)
		row.add("result_missing", missing)
	}
	row.add("reason", line.Reason)
	row.add("imported_by", line.ImportedBy)
	row.add("labels", labelsCell(line.Labels))
	row.add("id", line.ID)
	return row
}

func (e *exporter) addStep(row *csvRow, step stepView) {
	row.add("step", step.Step)
	row.add("step_state", step.State)
	row.add("step_began_utc", spreadsheetTime(step.At))
	row.add("step_keys", strings.Join(step.Keys, " "))
	if e.withResult {
		row.add("provider_id", step.ProviderID)
	}
}

// addFinishedSteps lists the steps that took effect, and their ids in the same order.
func (e *exporter) addFinishedSteps(row *csvRow, steps []stepView) {
	var names, ids []string
	for _, step := range steps {
		if step.State == store.StepFinished.String() {
			names = append(names, step.Step)
			ids = append(ids, cmp.Or(step.ProviderID, "?"))
		}
	}
	row.add("finished_steps", strings.Join(names, " "))
	if e.withResult {
		row.add("provider_ids", strings.Join(ids, " "))
	}
}

func resultCell(res *exportedResult) (text, missing string) {
	if res == nil {
		return "", ""
	}
	text = res.Text
	if len(res.JSON) > 0 && json.Unmarshal(res.JSON, &text) != nil { // A JSON string loses its quotes.
		text = string(res.JSON)
	}
	switch {
	case len(res.Base64) > 0:
		return "", "not_text"
	case len(text) > longestCell:
		return "", "too_long_for_a_cell"
	}
	return text, res.Missing
}

func labelsCell(labels map[string]string) string {
	if len(labels) == 0 {
		return ""
	}
	var cell strings.Builder
	encoder := json.NewEncoder(&cell)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(labels) != nil {
		return ""
	}
	return strings.TrimSpace(cell.String())
}

// spreadsheetTime leaves out the T and the zone of RFC 3339, with which a spreadsheet takes a time for text.
func spreadsheetTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.DateTime)
}

var (
	plainNumber = regexp.MustCompile(`^[+-]?[0-9]+([.,][0-9]+)*$`)
	// A spreadsheet that expects semicolons begins a new cell after each, whatever our quotes say.
	formulaStart = regexp.MustCompile(`(^|;)([\pZ"]*[-=+@－＝＋＠])`)
)

// inertCell returns one line of text that no spreadsheet runs as a formula. Keys, labels and results come from outside.
// See https://owasp.org/www-community/attacks/CSV_Injection.
func inertCell(text string) string {
	if plainNumber.MatchString(text) { // A negative amount must stay a number.
		return text
	}
	return formulaStart.ReplaceAllString(sanitize(text), "$1'$2")
}
