package alarmtest

import (
	"cmp"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// ReadTerraformAlarms returns the CloudWatch alarms defined in a file in ops/deploy/terraform, keyed by resource name,
// so that a test can check whether they would fire in a simulated incident. Variables take their default values, and
// resources named in skip are omitted.
//
// It is not a full HCL parser and relies on the layout that terraform fmt produces. Every argument that affects when an
// alarm fires must be a literal or a variable, or depend only on whether ticket_actions is set. It is assumed to be.
func ReadTerraformAlarms(t *testing.T, file string, skip ...string) map[string]Alarm {
	t.Helper()
	r := terraformAlarmParser{t: t, defaults: map[string]string{}}
	for _, v := range parseHCLFile(t, "variables.tf").blocks {
		r.defaults["var."+v.name] = v.arguments["default"]
	}
	skipped := map[string]bool{}
	for _, name := range skip {
		skipped[name] = true
	}
	alarms := map[string]Alarm{}
	for _, b := range parseHCLFile(t, file).blocks {
		if strings.Contains(b.header, `"aws_cloudwatch_metric_alarm"`) && !skipped[b.name] {
			alarms[b.name] = r.parseAlarm(b)
		}
	}
	return alarms
}

// An hclBlock is a file, a resource, or a block inside a resource.
type hclBlock struct {
	header, name string
	arguments    map[string]string // maps each argument's name to the first line of its value
	blocks       []*hclBlock
}

var (
	argumentLine    = regexp.MustCompile(`^(\w+) += (.*?)(?: +# [^"]*)?$`)
	headerLine      = regexp.MustCompile(`^\w+(?: "(\w+)")* \{$`)
	variablePattern = regexp.MustCompile(`^var\.\w+$|\$\{var\.\w+\}`)
	// withoutTickets matches the condition and the branch that applies if ticket_actions is not set.
	withoutTickets = regexp.MustCompile(`^var\.ticket_actions == null \? \S+ : `)
)

func parseHCLFile(t *testing.T, file string) *hclBlock {
	t.Helper()
	up := "."
	for range 6 { // Tests run in their package's directory, so search upward for the repository root.
		text, err := fs.ReadFile(os.DirFS(up), "ops/deploy/terraform/"+file)
		if err == nil {
			return parseHCL(string(text))
		}
		up += "/.."
	}
	t.Fatalf("the Terraform module has no file %s", file)
	return nil
}

// parseHCL parses text into blocks, using indentation to determine which block each line belongs to.
func parseHCL(text string) *hclBlock {
	open := []*hclBlock{{arguments: map[string]string{}}}
	for line := range strings.Lines(text) {
		depth := (len(line) - len(strings.TrimLeft(line, " "))) / 2
		line = strings.TrimSpace(line)
		if line == "" || depth >= len(open) {
			continue // A line that is indented further is part of a multi-line value.
		}
		open = open[:depth+1]
		if m := argumentLine.FindStringSubmatch(line); m != nil {
			open[depth].arguments[m[1]] = withoutTickets.ReplaceAllString(m[2], "")
		}
		if m := headerLine.FindStringSubmatch(line); m != nil {
			inner := &hclBlock{header: line, name: m[1], arguments: map[string]string{}}
			open[depth].blocks = append(open[depth].blocks, inner)
			open = append(open, inner)
		}
	}
	return open[0]
}

type terraformAlarmParser struct {
	t        *testing.T
	defaults map[string]string
}

func (p terraformAlarmParser) parseAlarm(b *hclBlock) Alarm {
	a := Alarm{
		Description:       b.arguments["alarm_description"],
		Actions:           b.arguments["alarm_actions"],
		Queries:           map[string]MetricStatistic{},
		EvaluationPeriods: int(p.numberArgument(b, "evaluation_periods")),
		DatapointsToAlarm: int(p.numberArgument(b, "datapoints_to_alarm")),
		Comparison:        p.stringArgument(b, "comparison_operator"),
		Threshold:         p.numberArgument(b, "threshold"),
		MissingData:       p.stringArgument(b, "treat_missing_data"),
	}
	if b.arguments["metric_name"] != "" {
		p.addQuery(&a, "metric", b)
	}
	for _, q := range b.blocks {
		for _, metric := range q.blocks {
			p.addQuery(&a, p.stringArgument(q, "id"), metric)
		}
		if expression := p.stringArgument(q, "expression"); expression != "" {
			if a.Expression != "" {
				p.t.Fatalf("%s: write the alarm with one expression", b.name)
			}
			a.Expression = expression
		}
	}
	return a
}

func (p terraformAlarmParser) addQuery(a *Alarm, id string, b *hclBlock) {
	q := MetricStatistic{
		Metric:    p.stringArgument(b, "metric_name"),
		Statistic: cmp.Or(p.stringArgument(b, "statistic"), p.stringArgument(b, "stat")),
	}
	if strings.Contains(b.arguments["dimensions"], "aws_sqs_queue.dead_letters") {
		q.Metric = DeadLetters + q.Metric
	}
	period := time.Duration(p.numberArgument(b, "period")) * time.Second
	if a.Period != 0 && a.Period != period {
		p.t.Fatalf("%s: all metrics of an alarm need the same period", q.Metric)
	}
	a.Period = period
	a.Queries[id] = q
}

// substituteVariableDefaults returns the value of an argument with each variable replaced by its default.
func (p terraformAlarmParser) substituteVariableDefaults(b *hclBlock, argument string) string {
	return variablePattern.ReplaceAllStringFunc(b.arguments[argument], func(name string) string {
		return p.defaults[strings.Trim(name, "${}")]
	})
}

func (p terraformAlarmParser) stringArgument(b *hclBlock, argument string) string {
	text, err := strconv.Unquote(cmp.Or(p.substituteVariableDefaults(b, argument), `""`))
	if err != nil {
		p.t.Fatalf("%s %s = %s: want a string or a variable", b.header, argument, b.arguments[argument])
	}
	return text
}

func (p terraformAlarmParser) numberArgument(b *hclBlock, argument string) float64 {
	n, err := strconv.ParseFloat(cmp.Or(p.substituteVariableDefaults(b, argument), "0"), 64)
	if err != nil {
		p.t.Fatalf("%s %s = %s: want a number or a variable", b.header, argument, b.arguments[argument])
	}
	return n
}
