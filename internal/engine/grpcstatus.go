package engine

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/stdext/safecall"
)

// A handler may mark an RPC error such as Unavailable as "no side effect", although the server has acted. A retry could
// then pay twice. This file recognizes such errors, so that the engine can ignore the mark.

// hasAmbiguousRPCStatus reports whether err holds a status of gRPC, Connect or Twirp that leaves open whether the
// server has acted. Each of them gives one code to a refused connection, and to one that broke after the side effect.
// Package httpretryguard, which watches a handler's HTTP requests, cannot tell the two apart: grpc-go does not use
// net/http, and the others may get the code from a proxy, or while they read the body of a response.
//
// So while such a provider is down, even a refused connection counts as a call that may have taken effect.
func hasAmbiguousRPCStatus(err error) bool {
	var inner []error
	switch e := err.(type) { //nolint:errorlint // as in classifyErrorTree
	case nil, *Error, *stepDeclinedError:
		// An *Error comes from a nested operation, such as a dedupe.Do in the handler, which tracks its own outcome.
		// A *stepDeclinedError only quotes a provider's refusal that was classified before it was stored.
		return false
	case interface{ Unwrap() []error }:
		inner = e.Unwrap()
	case interface{ Unwrap() error }:
		inner = []error{e.Unwrap()}
	}
	if code := rpcStatusCode(err); code != "" && !isRPCRejection(code) {
		return true
	}
	return textAddsAmbiguousRPCStatus(err, inner) || slices.ContainsFunc(inner, hasAmbiguousRPCStatus)
}

// textAddsAmbiguousRPCStatus reports whether err adds an ambiguous status to the texts of the errors that it wraps.
// The verb %v keeps only the text of a status. The wrapped errors are checked separately, and some are exempt.
func textAddsAmbiguousRPCStatus(err error, inner []error) bool {
	text := errorText(err)
	quoted := countAmbiguousRPCStatuses(text)
	if quoted == 0 {
		return false
	}
	for _, e := range inner {
		if part := errorText(e); strings.Contains(text, part) {
			quoted -= countAmbiguousRPCStatuses(part)
		}
	}
	return quoted > 0
}

// rpcStatusPattern matches the texts of grpc-go and Twirp.
// The text of connect-go, such as "internal: EOF", is too common.
var rpcStatusPattern = regexp.MustCompile(`rpc error: code = (\S+)|twirp error (\w+):`)

func countAmbiguousRPCStatuses(text string) (n int) {
	for _, match := range rpcStatusPattern.FindAllStringSubmatch(text, -1) {
		if !isRPCRejection(match[1] + match[2]) {
			n++
		}
	}
	return n
}

// isRPCRejection reports whether a code can only be a server's or a gateway's response to the request.
//
// gRPC makes the other codes by itself, also after the server has acted: Unavailable for a broken connection, Internal
// and Canceled for a reset stream, DeadlineExceeded, Unknown for a panic, ResourceExhausted for a response that is too
// large, and Unimplemented for a missing response. DataLoss says nothing about the side effect.
// See https://grpc.io/docs/guides/status-codes/ and https://github.com/grpc/grpc/blob/master/doc/statuscodes.md.
func isRPCRejection(code string) bool {
	switch strings.ToLower(strings.ReplaceAll(code, "_", "")) { // gRPC writes NotFound, and the others not_found.
	case "invalidargument", "notfound", "alreadyexists", "failedprecondition", "aborted", "outofrange",
		"permissiondenied", "unauthenticated":
		return true
	case "malformed", "badroute": // Only Twirp has these.
		return true
	}
	return false
}

// rpcStatusCode returns the name of err's own code, or "" if err is no status.
// A rejection that connect-go has made by itself counts as Unknown.
// It needs reflection, because the methods return types of libraries that the core must not import.
func rpcStatusCode(err error) (code string) {
	value := reflect.ValueOf(err)
	isGRPC := value.MethodByName("GRPCStatus").IsValid()
	if !isGRPC && !isConnectOrTwirp(value) {
		return ""
	}
	panicErr := safecall.RunInGoroutine(func() {
		if isGRPC {
			value = value.MethodByName("GRPCStatus").Call(nil)[0]
		}
		code = fmt.Sprint(value.MethodByName("Code").Call(nil)[0].Interface())
	})
	switch {
	case panicErr != nil:
		return "Unknown"
	case isGRPC || ambiguousRPCCodePattern.MatchString(code):
		return code
	case isRPCRejection(code) && mayBeConnectClientError(value):
		return "Unknown"
	}
	return ""
}

// mayBeConnectClientError reports whether err is an error of connect-go that is not known to come from the server. That
// client says invalid_argument for a response that it cannot decode, and version 1.19 also for a cut one.
// Twirp's client says internal.
//
// Only a private field holds what connect.IsWireError reports. If the field is renamed, no rejection counts any more.
func mayBeConnectClientError(err reflect.Value) bool {
	if isTwirp := err.MethodByName("Meta").Type().NumIn() == 1; isTwirp {
		return false
	}
	fromServer := false
	panicErr := safecall.RunInGoroutine(func() { fromServer = reflect.Indirect(err).FieldByName("wireErr").Bool() })
	return panicErr != nil || !fromServer
}

// ambiguousRPCCodePattern matches the codes of Connect and Twirp that are no rejection.
// Connect writes code_17 for one it doesn't know.
var ambiguousRPCCodePattern = regexp.MustCompile(
	`^(canceled|unknown|deadline_exceeded|resource_exhausted|unimplemented|internal|unavailable|data_loss|code_\d+)$`)

// isConnectOrTwirp reports whether err has the methods that the errors of connect-go and Twirp share.
// Code alone is not enough: many applications have errors of their own with a code such as "unavailable".
func isConnectOrTwirp(err reflect.Value) bool {
	code := err.MethodByName("Code")
	if !code.IsValid() || code.Type().NumIn() != 0 || code.Type().NumOut() != 1 {
		return false
	}
	return err.MethodByName("Meta").IsValid()
}
