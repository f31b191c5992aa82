package main

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"text/template"
	"time"
)

// This file prints the results of chaos test runs, as a text table and as a Markdown page. An effect is a request that
// the provider has executed: a payment, or a hold that reserves its amount. A route is the handler for one type of
// operation, such as refunds.

// A resultRow is one row of the result table.
type resultRow struct {
	What string
	N    int
}

func resultRows(all []runResult) []resultRow {
	var out []resultRow
	add := func(what string, n func(runResult) int) {
		sum := 0
		for _, r := range all {
			sum += n(r)
		}
		out = append(out, resultRow{what, sum})
	}
	add("operations", func(r runResult) int { return r.Operations })
	add("… with two steps, a hold and the payment", func(r runResult) int { return r.TwoSteps })
	add("… whose key another route has too", func(r runResult) int { return r.SharedKey })
	add("… whose key and body another route has too", func(r runResult) int { return r.SameBody })
	add("messages sent", func(r runResult) int { return r.Messages })
	add("operations sent over both SQS and Kafka", func(r runResult) int { return r.Both })
	add("unacknowledged sends that producers retried", func(r runResult) int { return r.Retried })
	add("Kafka records duplicated by producer retries", func(r runResult) int {
		return r.Twice
	})
	add("duplicates skipped", func(r runResult) int { return r.Deliveries["replayed"] })
	add("workers killed", func(r runResult) int { return r.Kills })
	add("workers paused beyond their lease, and continued", func(r runResult) int { return r.Pauses })
	add("workers told to stop", func(r runResult) int { return r.Stops })
	add("workers that exited by themselves, for example at startup", func(r runResult) int {
		return r.Crashes
	})
	add("calls to SQS and DynamoDB", func(r runResult) int { return r.Calls })
	for m := noFault + 1; m < callFaults; m++ {
		add("… "+m.String(), func(r runResult) int { return r.CallFaults[m.String()] })
	}
	add("connections to Kafka cut", func(r runResult) int { return r.Cuts })
	add("… after swallowing responses", func(r runResult) int { return r.Mutes })
	add("effects, by the provider's journal", func(r runResult) int { return r.Effects })
	add("… holds", func(r runResult) int { return r.Holds })
	add("failed: declined, and no payment", func(r runResult) int { return r.Failed })
	add("unknown at some time", func(r runResult) int { return sumCounts(r.Unknown) })
	add("double effects", func(r runResult) int { return r.Double })
	add("… double holds", func(r runResult) int { return r.DoubleHolds })
	add("… double payments", func(r runResult) int { return r.Double - r.DoubleHolds })
	add("lost operations", func(r runResult) int { return r.Lost })
	add("records that contradict the provider", func(r runResult) int { return r.Contradicted })
	add("effects that nobody asked of their route", func(r runResult) int { return r.Unexpected })
	add("steps that agree with the provider's statement", func(r runResult) int { return r.Statement.Agreed })
	add("differences from the statement", func(r runResult) int { return r.Statement.Differences })
	add("faults planted afterwards", func(r runResult) int { return r.Statement.Faults })
	add("… that the statement showed", func(r runResult) int { return r.Statement.Noticed })
	return out
}

// A routeRow is one row of the table of routes.
type routeRow struct {
	Name                                          string
	Operations, Effects, Double, Lost, Unexpected int
}

func routeRows(all []runResult) []routeRow {
	var rows []routeRow
	for _, name := range routeNames() {
		row := routeRow{Name: name}
		for _, r := range all {
			v := r.Routes[name]
			row.Operations += v.Operations
			row.Effects += v.Effects
			row.Double += v.Double
			row.Lost += v.Lost
			row.Unexpected += v.Unexpected
		}
		rows = append(rows, row)
	}
	return rows
}

func sumCounts(m map[string]int) (n int) {
	for _, v := range m {
		n += v
	}
	return n
}

func formatTable(all []runResult) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, l := range resultRows(all) {
		fmt.Fprintf(w, "%s\t%d\n", l.What, l.N)
	}
	_ = w.Flush()
	return b.String()
}

// appendToSummaryFile adds a line to the table that make exhaustive shows at its end.
func (o options) appendToSummaryFile(r runResult) error {
	path := os.Getenv("CLAIMONCE_SUMMARY_TABLE")
	if path == "" {
		return nil
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600) //nolint:gosec // the file that CI names
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "chaos test, seed %d: %d operations, %d kills, %d pauses; %d double effects, %d lost\n",
		r.Seed, r.Operations, r.Kills, r.Pauses, r.Double, r.Lost)
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}

//go:embed page.md.tmpl
var pageText string

// writeResultsPage writes the page, and beside it the list of unknown outcomes.
func (o options) writeResultsPage(all []runResult) error {
	if o.page == "" {
		return nil
	}
	list := strings.TrimSuffix(o.page, ".md") + "-unknown.txt"
	page, err := template.New("page").Funcs(template.FuncMap{"thousands": formatThousands}).Parse(pageText)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	err = page.Execute(&b, map[string]any{
		"Day": all[0].Began.Format("2 January 2006"), "Lines": resultRows(all), "Routes": routeRows(all), "Runs": all,
		"Unknown": formatResolutions(all), "List": filepath.Base(list), "Servers": o.servers,
		"Own": slices.ContainsFunc(all, func(r runResult) bool { return r.Own }),
		"Machine": fmt.Sprintf("%s on %s, %d processors shared with other work, %s",
			runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version()),
	})
	if err != nil {
		return err
	}
	//nolint:gosec // for everybody to read
	return errors.Join(os.WriteFile(list, []byte(formatUnknownHistories(all)), 0o644),
		os.WriteFile(o.page, b.Bytes(), 0o644))
}

// Repeat returns the arguments that repeat a run, including its seed.
func (r runResult) Repeat() string {
	flags := ""
	if r.Own {
		flags += "-own "
	}
	if r.Calling {
		flags += "-calls "
	}
	if r.Planted {
		flags += "-planted "
	}
	if r.Misrouted {
		flags += "-misrouted "
	}
	return flags + fmt.Sprintf("-operations %d -duration %v -workers %d -trouble %v -pause %v -provider %s -seed %d",
		r.Operations, r.Duration, r.Workers, r.Trouble, r.Pause, r.Provider, r.Seed)
}

// On describes the servers of the run.
func (r runResult) On() string {
	if r.Own {
		return "awstest"
	}
	return "ministack"
}

// Took returns the run's duration.
func (r runResult) Took() time.Duration { return time.Duration(r.Seconds) * time.Second }

func formatThousands(n int) string {
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
