package alarmtest

import (
	"cmp"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"
	"github.com/zclconf/go-cty/cty/gocty"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// ReadTerraformAlarms returns the CloudWatch alarms defined in a file in ops/deploy/terraform, keyed by resource name,
// so that a test can check whether they would fire in a simulated incident. Resources named in skip are omitted.
//
// Every argument that affects when an alarm fires may refer only to variables. They take their default values, except
// for ticket_actions, which is assumed to be set.
func ReadTerraformAlarms(t *testing.T, file string, skip ...string) map[string]Alarm {
	t.Helper()
	m := newModule(t)
	alarms := map[string]Alarm{}
	for name, b := range m.resources(file, "aws_cloudwatch_metric_alarm") {
		if !slices.Contains(skip, name) {
			alarms[name] = m.alarm(b)
		}
	}
	return alarms
}

// A module reads the files of the Terraform module, and fails the test on anything that it cannot evaluate.
type module struct {
	t       *testing.T
	scope   *hcl.EvalContext
	sources map[string][]byte // the text of each file that has been parsed
}

func newModule(t *testing.T) module {
	m := module{t: t, sources: map[string][]byte{}}
	variables := map[string]cty.Value{}
	for _, b := range m.parse("variables.tf") {
		if value, ok := b.Body.Attributes["default"]; ok {
			variables[b.Labels[0]] = m.evaluate(value)
		}
	}
	variables["ticket_actions"] = cty.ListVal([]cty.Value{cty.StringVal("tickets")})
	m.scope = &hcl.EvalContext{Variables: map[string]cty.Value{"var": cty.ObjectVal(variables)}}
	return m
}

func (m module) parse(file string) hclsyntax.Blocks {
	m.sources[file] = readModuleFile(m.t, file)
	parsed, problems := hclsyntax.ParseConfig(m.sources[file], file, hcl.InitialPos)
	if problems.HasErrors() {
		m.t.Fatal(problems)
	}
	body, _ := parsed.Body.(*hclsyntax.Body) // ParseConfig documents this type.
	return body.Blocks
}

func readModuleFile(t *testing.T, file string) []byte {
	up := "."
	for range 6 { // Tests run in their package's directory, so search upward for the repository root.
		if text, err := fs.ReadFile(os.DirFS(up), "ops/deploy/terraform/"+file); err == nil {
			return text
		}
		up += "/.."
	}
	t.Fatalf("the Terraform module has no file %s", file)
	return nil
}

// resources returns a file's resources of the given type, keyed by name.
func (m module) resources(file, resourceType string) map[string]*hclsyntax.Block {
	found := map[string]*hclsyntax.Block{}
	for _, b := range m.parse(file) {
		if b.Type == "resource" && b.Labels[0] == resourceType {
			found[b.Labels[1]] = b
		}
	}
	return found
}

func (m module) evaluate(a *hclsyntax.Attribute) cty.Value {
	value, problems := a.Expr.Value(m.scope)
	if problems.HasErrors() {
		m.t.Fatal(problems)
	}
	return value
}

// argument evaluates a block's argument and converts it as Terraform does. It returns zero if the argument is absent.
func argument[T string | int | float64](m module, b *hclsyntax.Block, name string) (result T) {
	a, ok := b.Body.Attributes[name]
	if !ok {
		return result
	}
	want, err := gocty.ImpliedType(result)
	basetest.Must(m.t, err)
	value, err := convert.Convert(m.evaluate(a), want)
	if err == nil {
		err = gocty.FromCtyValue(value, &result)
	}
	if err != nil {
		m.t.Fatalf("%s: %v", a.SrcRange, err)
	}
	return result
}

// source returns the text of an argument, for those whose value is known only after Terraform has applied the module.
func (m module) source(b *hclsyntax.Block, name string) string {
	a, ok := b.Body.Attributes[name]
	if !ok {
		return ""
	}
	return string(a.Expr.Range().SliceBytes(m.sources[a.SrcRange.Filename]))
}

func (m module) alarm(b *hclsyntax.Block) Alarm {
	a := Alarm{
		Actions:           m.source(b, "alarm_actions"),
		Queries:           map[string]MetricStatistic{},
		EvaluationPeriods: argument[int](m, b, "evaluation_periods"),
		DatapointsToAlarm: argument[int](m, b, "datapoints_to_alarm"),
		Comparison:        argument[string](m, b, "comparison_operator"),
		Threshold:         argument[float64](m, b, "threshold"),
		MissingData:       argument[string](m, b, "treat_missing_data"),
	}
	if b.Body.Attributes["metric_name"] != nil {
		m.addQuery(&a, "metric", b)
	}
	for _, q := range b.Body.Blocks {
		for _, metric := range q.Body.Blocks {
			m.addQuery(&a, argument[string](m, q, "id"), metric)
		}
		if expression := argument[string](m, q, "expression"); expression != "" {
			if a.Expression != "" {
				m.t.Fatalf("%s: write the alarm with one expression", b.DefRange())
			}
			a.Expression = expression
		}
	}
	return a
}

func (m module) addQuery(a *Alarm, id string, b *hclsyntax.Block) {
	q := MetricStatistic{
		Metric:    argument[string](m, b, "metric_name"),
		Statistic: cmp.Or(argument[string](m, b, "statistic"), argument[string](m, b, "stat")),
	}
	if strings.Contains(m.source(b, "dimensions"), "aws_sqs_queue.dead_letters") {
		q.Metric = DeadLetters + q.Metric
	}
	period := time.Duration(argument[int](m, b, "period")) * time.Second
	if a.Period != 0 && a.Period != period {
		m.t.Fatalf("%s: all metrics of an alarm need the same period", b.DefRange())
	}
	a.Period = period
	a.Queries[id] = q
}
