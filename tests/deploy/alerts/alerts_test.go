//go:build long

package alerts_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/tests/internal/alarmtest"
)

const (
	warmUp        = 20 // minutes before the incident begins
	keepFiringFor = 10 // minutes for which the alert must keep firing after its deadline
)

func TestMain(m *testing.M) {
	must(0, os.Setenv("AWS_LAMBDA_FUNCTION_NAME", "claimonce-refunds")) // Metrics are printed only on Lambda.
	os.Exit(m.Run())
}

// A recording holds the metrics and alarms observed during a scenario.
type recording struct {
	series     map[string]map[int]float64
	alarms     map[string][]int // the minutes in which each CloudWatch alarm fired
	cloudWatch alarmtest.SamplesByMetric
	ended      time.Time
	from       int // the minute from which the alert's deadline is measured
	minutes    int
}

// record runs a scenario and records its metrics and alarms. It stops the given number of minutes after the incident
// begins or, for a single-operation row, after the operation is listed.
func record(t *testing.T, on platform, p scenario, r row, minutes int) (rec recording) {
	t.Helper()
	alarms := pagingAlarms(t, on)
	rec.alarms = map[string][]int{}
	synctest.Test(t, func(t *testing.T) {
		w := newHarness(t, on)
		run := func(part func(*harness)) {
			if part != nil {
				part(w)
			}
		}
		run(p.prepare)
		w.start()
		for range warmUp {
			rec.tick(w, alarms)
		}
		run(p.begin)
		for r.single && !w.listed() {
			if w.minute >= warmUp+r.listedAfter {
				t.Fatalf("the operation is not listed after %d minutes", r.listedAfter)
			}
			rec.tick(w, alarms)
		}
		rec.from = w.minute
		for range minutes {
			run(p.each)
			rec.tick(w, alarms)
		}
		rec.series = w.series
		rec.cloudWatch = w.cloudWatch
		rec.ended = time.Now()
		rec.minutes = w.minute
	})
	return rec
}

func (rec *recording) tick(w *harness, alarms map[string]alarmtest.Alarm) {
	w.tick()
	for name, a := range alarms {
		// Ignore the warm-up: an alarm that treats missing data as breaching fires until its metric has some history.
		if w.minute >= warmUp && a.Fires(w.cloudWatch, time.Now()) {
			rec.alarms[name] = append(rec.alarms[name], w.minute)
		}
	}
}

func TestEveryCoverageRowHasAScenario(t *testing.T) {
	t.Parallel()
	rows := table(t)
	for name := range rows {
		if _, ok := incidents[name]; !ok {
			t.Errorf("coverage table row %q has no scenario", name)
		}
	}
	for name := range incidents {
		if len(rows[name].promises) == 0 {
			t.Errorf("scenario %q has no row in the coverage table", name)
		}
	}
}

func TestEveryIncidentPagesWithinItsDeadline(t *testing.T) {
	t.Parallel()
	for name, r := range table(t) {
		for c, promise := range r.promises {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				if promise.isPrometheus() {
					needPromtool(t)
				}
				rec := record(t, c.on, incidents[name], r, promise.minutes+keepFiringFor)
				deadline := rec.from + promise.minutes
				t.Logf("the alert deadline is measured from minute %d of the incident", rec.from-warmUp)
				if promise.isPrometheus() {
					evaluate(t, rec, noPageUntil(warmUp), pages(promise.alert, deadline, rec.minutes))
					return
				}
				wantAlarm(t, rec, promise.alert, promise.minutes)
			})
		}
	}
}

// wantAlarm requires a CloudWatch alarm to fire within the given number of minutes, and to keep firing.
func wantAlarm(t *testing.T, rec recording, alarm string, minutes int) {
	t.Helper()
	fired, deadline := rec.alarms[alarm], rec.from+minutes
	for minute := deadline; minute <= rec.minutes; minute++ {
		if !slices.Contains(fired, minute) || fired[0] <= warmUp {
			t.Fatalf("got alarms at %v, want %s from minute %d", rec.alarms, alarm, deadline)
		}
	}
	t.Logf("%s fired in minute %d of the incident", alarm, fired[0]-warmUp)
}

func TestNormalOperationDoesNotPage(t *testing.T) {
	t.Parallel()
	for name, p := range benignScenarios {
		for on, platform := range platforms {
			if on == onLambda && (name == scaleToZero || name == oneFailing) {
				continue
			}
			t.Run(name+"/"+platform, func(t *testing.T) {
				t.Parallel()
				rec := record(t, on, p, row{}, 45)
				if len(rec.alarms) > 0 {
					t.Errorf("got alarms at minutes %v, want none", rec.alarms)
				}
				if on != onLambda && *promtool != "" {
					evaluate(t, rec, noPageUntil(rec.minutes))
				}
			})
		}
	}
}

func TestSingleExhaustedJobRaisesTicketWithoutPaging(t *testing.T) {
	t.Parallel()
	for on, platform := range platforms {
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			rec := record(t, on, scenario{prepare: (*harness).runJobs, begin: sendOnly(fails)}, row{}, 60)
			if len(rec.alarms) > 0 {
				t.Errorf("got alarms at minutes %v, want none", rec.alarms)
			}
			ticket := alarmtest.ReadTerraformAlarms(t, "alarms.tf", "throttled")["dead_letters"]
			if on == onLambda && !ticket.Fires(rec.cloudWatch, rec.ended) {
				t.Error("the dead_letters ticket alarm did not fire")
			}
			if on != onLambda && *promtool != "" {
				evaluate(t, rec, noPageUntil(rec.minutes), object{
					"expr":        `count(ALERTS{alertname="ClaimonceDeadLetters", alertstate="firing"})`,
					"eval_time":   fmt.Sprint(warmUp+10, "m"),
					"exp_samples": []object{{"labels": "{}", "value": 1}},
				})
			}
		})
	}
}

func TestDeadLettersBeforeFirstScrapeTriggerAPage(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	for name, instance := range map[string]string{"a new instance": "pod-1", "the same instance": "pod-0"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// Two dead letters are below the paging threshold, so the alert fires only if it counts the dead letters of
			// both processes.
			rec := record(t, onKafka, scenario{
				prepare: func(w *harness) {
					w.traffic = 0
					w.sendMalformed(2)
				},
				begin: func(w *harness) {
					w.stopAll()
					w.sendMalformed(2)
					w.start().instance = instance
				},
			}, row{}, 5)
			evaluate(t, rec, noPageUntil(warmUp), pages("ClaimonceMessagesRejected", warmUp+1, rec.minutes))
		})
	}
}

// The in-flight alarm is necessary because nothing limits how many messages stay in flight during an outage.
func TestMessagesStayInFlightDuringOutage(t *testing.T) {
	t.Parallel()
	const backlog = 300
	synctest.Test(t, func(t *testing.T) {
		w := newHarness(t, onSQS)
		w.send(backlog, "globex", unavailable)
		w.start()
		for range 5 {
			w.tick()
		}
		samples := w.cloudWatch[pagingAlarms(t, onSQS)["in-flight"].Queries["metric"].Metric]
		if got := samples[len(samples)-1].Value; got < backlog*0.9 {
			t.Errorf("the alarm sees %v messages in flight, want nearly all %d", got, backlog)
		}
	})
}

var promtool = flag.String("promtool", "", "path to the promtool binary")

// An object is a JSON object in a promtool test file.
type object = map[string]any

// noPageUntil returns an assertion that no paging alert fires up to the given minute. On failure, promtool lists each
// alert with the number of minutes for which it fired.
func noPageUntil(minute int) object {
	return object{
		"expr":      fmt.Sprintf(`count_over_time(ALERTS{severity="page", alertstate="firing"}[%dm])`, minute),
		"eval_time": fmt.Sprint(minute, "m"),
	}
}

// pages returns an assertion that the alert fires in every minute of the given range. On failure, promtool shows the
// number of minutes for which it fired.
func pages(alert string, from, to int) object {
	firing := fmt.Sprintf(`count(ALERTS{alertname=%q, severity="page", alertstate="firing"})`, alert)
	return object{
		"expr":        fmt.Sprintf("count_over_time(%s[%dm30s:1m])", firing, to-from),
		"eval_time":   fmt.Sprint(to, "m"),
		"exp_samples": []object{{"labels": "{}", "value": to - from + 1}},
	}
}

// evaluate uses promtool to run the shipped rules against a recording and check the assertions in wants.
func evaluate(t *testing.T, rec recording, wants ...object) {
	t.Helper()
	rules := read(t, rulesFile)
	var input []object
	for series, values := range rec.series {
		name, _, _ := strings.Cut(series, "{")
		if strings.Contains(rules, name) || strings.HasSuffix(name, "_total") || name == startTime {
			input = append(input, object{"series": series, "values": formatSeries(values, rec.minutes)})
		}
	}
	groups := []string{"claimonce-counters", "claimonce-ratios", "claimonce-pages", "claimonce-tickets"}
	path := filepath.Join(t.TempDir(), "play.yml")
	must(0, os.WriteFile(path, must(json.Marshal(object{ // JSON is valid YAML.
		"rule_files":          []string{must(filepath.Abs(rulesFile))},
		"evaluation_interval": "1m",
		"group_eval_order":    groups,
		"tests":               []object{{"interval": "1m", "input_series": input, "promql_expr_test": wants}},
	})), 0o600))
	if out, err := exec.CommandContext(t.Context(), *promtool, "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// formatSeries formats a series in promtool's input notation. Like Prometheus, it marks the series as stale at the
// first scrape from which it is missing.
func formatSeries(values map[int]float64, minutes int) string {
	var words []string
	for minute := range minutes + 1 {
		value, scraped := values[minute]
		_, scrapedBefore := values[minute-1]
		switch {
		case scraped:
			words = append(words, strconv.FormatFloat(value, 'f', -1, 64))
		case scrapedBefore:
			words = append(words, "stale")
		default:
			words = append(words, "_")
		}
	}
	return strings.Join(words, " ")
}
