package alarmtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strconv"
	"strings"
)

// A point is the value of a time series in one period, or a constant. A missing point has the value 0.
type point struct {
	value    float64
	present  bool // A time series has data here. A constant alone makes no data point.
	constant bool
}

// evaluate computes metric math for one period. The part of it that we use has the syntax of Go.
func evaluate(expression string, points map[string]point) point {
	e, err := parser.ParseExpr(strings.NewReplacer(" AND ", " && ", " OR ", " || ").Replace(expression))
	if err != nil {
		panic("alarmtest: " + expression + ": " + err.Error())
	}
	return valueOf(e, points)
}

func valueOf(e ast.Expr, points map[string]point) point {
	switch e := e.(type) {
	case *ast.ParenExpr:
		return valueOf(e.X, points)
	case *ast.Ident:
		if p, ok := points[e.Name]; ok {
			return p
		}
	case *ast.BasicLit:
		if value, err := strconv.ParseFloat(e.Value, 64); err == nil {
			return point{value: value, constant: true}
		}
	case *ast.BinaryExpr:
		return combine(valueOf(e.X, points), e.Op, valueOf(e.Y, points))
	case *ast.CallExpr:
		var args []point
		for _, arg := range e.Args {
			args = append(args, valueOf(arg, points))
		}
		return call(types.ExprString(e.Fun), args)
	}
	panic("alarmtest: cannot evaluate " + types.ExprString(e))
}

// combine takes a missing value for 0 if the other time series has one. A division by zero drops the point.
func combine(x point, op token.Token, y point) point {
	result := point{present: x.present || y.present, constant: x.constant && y.constant}
	if !result.present && !result.constant || op == token.QUO && y.value == 0 {
		return point{}
	}
	a, b := x.value, y.value
	//nolint:exhaustive // Any other operator is refused below.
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

func call(function string, args []point) point {
	switch {
	case function == "FILL" && len(args) == 2:
		if args[0].present {
			return args[0]
		}
		return point{value: args[1].value, present: true}
	case function == "IF" && len(args) == 3:
		if !args[0].present {
			return point{}
		}
		if args[0].value != 0 {
			return point{value: args[1].value, present: true}
		}
		return point{value: args[2].value, present: args[2].present || args[2].constant}
	}
	panic("alarmtest: unknown function " + function)
}
