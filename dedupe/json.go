package dedupe

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// JSONResult encodes a handler's value. If that fails, the body is left out, so the operation can still complete.
func JSONResult(v any) (res Result) {
	if res, ok := v.(Result); ok {
		return res
	}
	defer func() {
		if recover() != nil { // A MarshalJSON method panicked.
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
		return zero, fmt.Errorf("%w: the stored result does not fit the type asked for: %s",
			ErrNoResult, jsonFault(err))
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return zero, fmt.Errorf("%w: the stored result has data after its JSON value", ErrNoResult)
	}
	return v, nil
}

// jsonFault describes an error of encoding/json without its text, which may quote secret values.
func jsonFault(err error) string {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Sprintf("the value at byte %d is no %s", e.Offset, e.Type)
	}
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Sprintf("no valid JSON at byte %d", e.Offset)
	}
	return fmt.Sprintf("%T", err)
}
