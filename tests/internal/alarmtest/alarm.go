package alarmtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strconv"
	"strings"
	"time"
)

// An Alarm holds the arguments of an aws_cloudwatch_metric_alarm resource that determine when it fires. Its methods
// panic on a setting that this package does not model.
type Alarm struct {
	Actions string // the text of alarm_actions, such as "var.alarm_actions"

	Queries    map[string]MetricStatistic // keyed by query ID; an alarm without an expression has exactly one
	Expression string                     // metric math expression that refers to the query IDs
	Period     time.Duration

	EvaluationPeriods int    // the N in "M out of N" data points
	DatapointsToAlarm int    // the M in "M out of N"; zero means EvaluationPeriods
	Comparison        string // such as "GreaterThanThreshold"
	Threshold         float64
	MissingData       string // "breaching" or "notBreaching"
}

// A MetricStatistic identifies a metric and the statistic to compute from it.
type MetricStatistic struct {
	Metric    string // metric name, prefixed with [DeadLetters] for a dead-letter queue
	Statistic string
}

// SamplesByMetric holds the published samples, keyed by metric name.
type SamplesByMetric map[string][]Sample

// A Sample is one published value.
type Sample struct {
	At    time.Time
	Value float64
}

// Add records a sample for the named metric.
func (m SamplesByMetric) Add(name string, at time.Time, value float64) {
	m[name] = append(m[name], Sample{at, value})
}

// extraPeriods is how many additional periods CloudWatch looks back when data is missing. AWS does not document the
// number, but its examples read five periods for an alarm that evaluates three.
const extraPeriods = 2

// Fires reports whether the alarm is in the ALARM state, using a sliding window that ends at now. The MissingData
// setting applies only if there are fewer real data points than EvaluationPeriods.
func (a Alarm) Fires(m SamplesByMetric, now time.Time) bool {
	found, breaching := 0, 0
	for back := 0; back < a.EvaluationPeriods+extraPeriods && found < a.EvaluationPeriods; back++ {
		p := a.dataPointAt(m, now.Add(-time.Duration(back)*a.Period))
		if !p.present {
			continue
		}
		found++
		if a.breaches(p.value) {
			breaching++
		}
	}
	switch a.MissingData {
	case "breaching":
		breaching += a.EvaluationPeriods - found
	case "notBreaching":
	default:
		panic("alarmtest: set treat_missing_data to breaching or notBreaching, not " + a.MissingData)
	}
	if a.DatapointsToAlarm == 0 {
		return breaching == a.EvaluationPeriods
	}
	return breaching >= a.DatapointsToAlarm
}

func (a Alarm) breaches(value float64) bool {
	switch a.Comparison {
	case "GreaterThanThreshold":
		return value > a.Threshold
	case "GreaterThanOrEqualToThreshold":
		return value >= a.Threshold
	case "LessThanThreshold":
		return value < a.Threshold
	case "LessThanOrEqualToThreshold":
		return value <= a.Threshold
	}
	panic("alarmtest: unknown comparison " + a.Comparison)
}

// dataPointAt returns the data point for the period with the given end time.
func (a Alarm) dataPointAt(m SamplesByMetric, end time.Time) dataPoint {
	start := end.Add(-a.Period)
	points := map[string]dataPoint{}
	for id, q := range a.Queries {
		p := q.between(m, start, end)
		if a.Expression == "" {
			return p
		}
		points[id] = p
		// DIFF and HOUR need more than the current value, so they are computed here, and only for a plain metric.
		var diff dataPoint
		if before := q.between(m, start.Add(-a.Period), start); p.present && before.present {
			diff = dataPoint{value: p.value - before.value, present: true}
		}
		points["DIFF("+id+")"] = diff
		points["HOUR("+id+")"] = dataPoint{value: float64(start.UTC().Hour()), present: true}
	}
	return evalMetricMath(a.Expression, points)
}

func (ms MetricStatistic) between(m SamplesByMetric, start, end time.Time) dataPoint {
	var values []float64
	for _, s := range m[ms.Metric] {
		if s.At.After(start) && !s.At.After(end) {
			values = append(values, s.Value)
		}
	}
	return computeStatistic(ms.Statistic, values)
}

func computeStatistic(name string, values []float64) dataPoint {
	if len(values) == 0 {
		return dataPoint{}
	}
	sum := 0.0
	for _, v := range values {
		sum += v
	}
	count := float64(len(values))
	value, known := map[string]float64{
		"Sum": sum, "SampleCount": count, "Average": sum / count,
		"Minimum": slices.Min(values), "Maximum": slices.Max(values),
	}[name]
	if !known {
		panic("alarmtest: unknown statistic " + name)
	}
	return dataPoint{value: value, present: true}
}

// A dataPoint is the value of a time series in one period, or a constant. A missing point has the value 0.
type dataPoint struct {
	value    float64
	present  bool // whether a time series has data in this period; false for a constant
	constant bool
}

// evalMetricMath evaluates a metric math expression for one period. It uses Go's parser because, apart from AND and OR,
// the subset that our alarms use is valid Go syntax.
func evalMetricMath(expression string, points map[string]dataPoint) dataPoint {
	e, err := parser.ParseExpr(strings.NewReplacer(" AND ", " && ", " OR ", " || ").Replace(expression))
	if err != nil {
		panic("alarmtest: " + expression + ": " + err.Error())
	}
	return evalExpr(e, points)
}

func evalExpr(e ast.Expr, points map[string]dataPoint) dataPoint {
	switch e := e.(type) {
	case *ast.ParenExpr:
		return evalExpr(e.X, points)
	case *ast.Ident:
		if p, ok := points[e.Name]; ok {
			return p
		}
	case *ast.BasicLit:
		if value, err := strconv.ParseFloat(e.Value, 64); err == nil {
			return dataPoint{value: value, constant: true}
		}
	case *ast.BinaryExpr:
		return evalBinary(evalExpr(e.X, points), e.Op, evalExpr(e.Y, points))
	case *ast.CallExpr:
		if p, ok := points[types.ExprString(e)]; ok {
			return p
		}
		var args []dataPoint
		for _, arg := range e.Args {
			args = append(args, evalExpr(arg, points))
		}
		return evalCall(types.ExprString(e.Fun), args)
	}
	panic("alarmtest: cannot evaluate " + types.ExprString(e))
}

// evalBinary evaluates a binary operator. A missing value is treated as 0 if the other time series has data. Division
// by zero yields no data point.
func evalBinary(x dataPoint, op token.Token, y dataPoint) dataPoint {
	result := dataPoint{present: x.present || y.present, constant: x.constant && y.constant}
	if !result.present && !result.constant || op == token.QUO && y.value == 0 {
		return dataPoint{}
	}
	a, b := x.value, y.value
	//nolint:exhaustive // Any other operator is rejected below.
	number, isNumber := map[token.Token]float64{
		token.ADD: a + b, token.SUB: a - b, token.MUL: a * b, token.QUO: a / b,
	}[op]
	//nolint:exhaustive // as above
	holds, isCondition := map[token.Token]bool{
		token.EQL: a == b, token.NEQ: a != b, token.LSS: a < b, token.LEQ: a <= b, token.GTR: a > b, token.GEQ: a >= b,
		token.LAND: a != 0 && b != 0, token.LOR: a != 0 || b != 0,
	}[op]
	switch {
	case isNumber:
		result.value = number
	case !isCondition:
		panic("alarmtest: unknown operator " + op.String())
	case holds:
		result.value = 1
	}
	return result
}

func evalCall(function string, args []dataPoint) dataPoint {
	switch {
	case function == "FILL" && len(args) == 2:
		if args[0].present {
			return args[0]
		}
		return dataPoint{value: args[1].value, present: true}
	case function == "IF" && len(args) == 3:
		if !args[0].present {
			return dataPoint{}
		}
		if args[0].value != 0 {
			return dataPoint{value: args[1].value, present: true}
		}
		return dataPoint{value: args[2].value, present: args[2].present || args[2].constant}
	}
	panic("alarmtest: unknown function " + function)
}
