package engine

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/guard"
)

// hasOpenStatus reports whether err holds a gRPC status that leaves open whether the server has acted.
// gRPC does not use net/http, so a step's tap cannot tell a refused connection from one that broke after the effect.
func hasOpenStatus(err error) bool {
	if code := statusCodeOf(err); code != "" {
		return !isRefusal(code)
	}
	switch e := err.(type) { //nolint:errorlint // as in classify
	case nil, *Error, *declinedError: // The last has only a text, and was judged when the step ended.
		return false
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), hasOpenStatus)
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			return hasOpenStatus(inner)
		}
	}
	code := codeIn(textOf(err)) // The verb %v keeps only the text of a status.
	return code != "" && !isRefusal(code)
}

// isRefusal reports whether a code can only be a server's or a gateway's answer to the request.
//
// gRPC makes the other codes by itself, also after the server has acted: Unavailable for a broken connection, Internal
// and Canceled for a reset stream, DeadlineExceeded, Unknown for a panic, ResourceExhausted for an answer that is too
// large, and Unimplemented for a missing answer. DataLoss says nothing about the effect.
// See https://grpc.io/docs/guides/status-codes/ and https://github.com/grpc/grpc/blob/master/doc/statuscodes.md.
func isRefusal(code string) bool {
	switch code {
	case "InvalidArgument", "NotFound", "AlreadyExists", "FailedPrecondition", "Aborted", "OutOfRange",
		"PermissionDenied", "Unauthenticated":
		return true
	}
	return false
}

// statusCodeOf returns the name of err.GRPCStatus().Code(), or "" if err has no such method.
// It needs reflection, because the methods return types of grpc-go, which the core must not import.
func statusCodeOf(err error) (code string) {
	if err == nil {
		return ""
	}
	method := reflect.ValueOf(err).MethodByName("GRPCStatus")
	if !method.IsValid() {
		return ""
	}
	fault := guard.Call(func() {
		status := method.Call(nil)[0]
		code = fmt.Sprint(status.MethodByName("Code").Call(nil)[0].Interface())
	})
	if fault != nil {
		return "Unknown"
	}
	return code
}

// codeIn returns the code of the first status that text quotes, or "".
func codeIn(text string) string {
	_, rest, _ := strings.Cut(text, "rpc error: code = ")
	code, _, _ := strings.Cut(rest, " ")
	return code
}
