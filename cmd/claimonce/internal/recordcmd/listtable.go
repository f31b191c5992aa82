package recordcmd

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// The columns of a listTable, in order.
const (
	tenantColumn = iota
	operationColumn
	keyColumn
	stateColumn
	ageColumn
	groupColumn
	labelsColumn
	reasonColumn
	listColumns // the number of columns
)

// A listTable collects the output of the list command, whose columns and widths depend on all of its records.
//
// It keeps only their text, compressed, because a list can have hundreds of thousands of similar rows.
// [termtext.PrintColumns] would need many times as much memory.
type listTable struct {
	*app

	rows       *flate.Writer // takes a line for each record: its sanitized cells, separated by tabs
	compressed bytes.Buffer
	widths     [listColumns]int

	hasWaiting, hasGroups, hasLabels bool
	firstWithGroup                   map[string]store.Record // by operation name
}

func (a *app) newListTable() *listTable {
	t := &listTable{app: a, firstWithGroup: map[string]store.Record{}}
	t.rows, _ = flate.NewWriter(&t.compressed, flate.BestSpeed) // It fails only for an invalid level.
	return t
}

func (t *listTable) add(rec store.Record) {
	t.hasWaiting = t.hasWaiting || !rec.Terminal() || !rec.Attention.At.IsZero()
	t.hasLabels = t.hasLabels || len(rec.Labels) > 0
	if !t.hasGroups && rec.Recovery.ReconcileGroup != "" {
		first, seen := t.firstWithGroup[rec.Key.Operation]
		if !seen {
			t.firstWithGroup[rec.Key.Operation] = rec
		}
		t.hasGroups = t.DB.Client.ReconcileGroupsMatter(first, rec)
	}
	tenant, operation, key := termtext.KeyCells(rec.Key)
	fmt.Fprintln(t.rows, t.measureRow([listColumns]string{
		tenantColumn: tenant, operationColumn: operation, keyColumn: key,
		stateColumn:  termtext.WithCompletedSteps(t.DB.Client.StatusText(rec), rec),
		ageColumn:    termtext.Age(t.DB.Now(), triage.WaitingSince(rec, t.DB.Now())),
		groupColumn:  rec.Recovery.ReconcileGroup,
		labelsColumn: formatLabels(rec.Labels),
		reasonColumn: cmp.Or(t.attentionReason(rec), "-"),
	}))
}

// measureRow widens the columns to fit the cells, and returns them as a row.
func (t *listTable) measureRow(cells [listColumns]string) string {
	for i := range cells {
		cells[i] = termtext.Sanitize(cells[i])
		t.widths[i] = max(t.widths[i], utf8.RuneCountInString(cells[i]))
	}
	return strings.Join(cells[:], "\t")
}

func (t *listTable) print() error {
	if err := t.rows.Close(); err != nil {
		return err
	}
	ageHeading := "AGE"
	if t.hasWaiting {
		ageHeading = "WAITING"
	}
	t.printRow(t.measureRow([listColumns]string{
		"TENANT", "OPERATION", "KEY", "STATE", ageHeading, "RECONCILE GROUP", "LABELS", "REASON",
	}))
	rows := bufio.NewScanner(flate.NewReader(&t.compressed))
	rows.Buffer(nil, math.MaxInt)
	for rows.Scan() {
		t.printRow(rows.Text())
	}
	return rows.Err()
}

func (t *listTable) printRow(row string) {
	var line strings.Builder
	for i, cell := range strings.Split(row, "\t") {
		switch {
		case i == groupColumn && !t.hasGroups, i == labelsColumn && !t.hasLabels:
		case i == reasonColumn:
			line.WriteString(cell)
		default:
			fmt.Fprintf(&line, "%-*s  ", t.widths[i], cell)
		}
	}
	fmt.Fprintln(t.Stdout, line.String())
}

func (a *app) attentionReason(rec store.Record) string {
	const width = 50
	reason, cause := rec.Reason, a.DB.Client.Advise(rec).Cause
	if cause == triage.CauseRetrying || cause == triage.CauseLeaseExpired || cause == triage.CausePartial {
		reason = "" // The stored reason is about an earlier attempt.
	}
	return termtext.Truncate(cmp.Or(a.DB.Client.DescribeWait(rec), reason), width)
}
