package dedupe

import "encoding/json"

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
