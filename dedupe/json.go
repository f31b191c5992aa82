package dedupe

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// OmittedNotEncodable means that the handler's value cannot be encoded; its effect has happened all the same.
const OmittedNotEncodable = "not_encodable"

// JSONResult encodes a handler's value. A value that cannot be encoded is left out: it must not make a completion fail.
func JSONResult(v any) (res Result) {
	if res, ok := v.(Result); ok {
		return res
	}
	defer func() {
		if recover() != nil { // a MarshalJSON that panics: the effect has happened all the same
			res = Result{Omitted: OmittedNotEncodable}
		}
	}()
	body, err := json.Marshal(v)
	if err != nil {
		return Result{Omitted: OmittedNotEncodable}
	}
	return Result{ContentType: "application/json", Body: body}
}

// decodeResult keeps numbers exact: inside an interface they become [json.Number], not float64.
func decodeResult[R any](body []byte) (R, error) {
	var v, zero R
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	if err := dec.Decode(&v); err != nil {
		return zero, fmt.Errorf("%w: the stored result does not fit the type asked for: %s", ErrNoResult, jsonFault(err))
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return zero, fmt.Errorf("%w: the stored result has data after its JSON value", ErrNoResult)
	}
	return v, nil
}

// jsonFault says what is wrong without the texts of encoding/json, which quote values: requests and results may hold what must
// not reach a log.
func jsonFault(err error) string {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Sprintf("the value at byte %d is no %s", e.Offset, e.Type)
	}
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Sprintf("no valid JSON at byte %d", e.Offset)
	}
	return fmt.Sprintf("%T", err)
}
