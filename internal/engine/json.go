package engine

import (
	"encoding/json"

	"github.com/claimonce/claimonce/store"
)

// JSONResult encodes a handler's value. If that fails, the body is left out, so the operation can still complete.
func JSONResult(v any) (res store.Result) {
	if res, ok := v.(store.Result); ok {
		return res
	}
	defer func() {
		if recover() != nil { // A MarshalJSON method panicked.
			res = store.Result{Omitted: store.OmittedNotEncodable}
		}
	}()
	body, err := json.Marshal(v)
	if err != nil {
		return store.Result{Omitted: store.OmittedNotEncodable}
	}
	return store.Result{ContentType: "application/json", Body: body}
}
