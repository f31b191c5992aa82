package provider

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A step's error ends up in logs, the record and the dead letter, and a response body may contain names, account
// numbers or API keys. The error therefore includes a value from the body only if both its field name and its format
// suggest that it is an error code.

// Space-separated lists of JSON field names, in lowercase and without underscores.
const (
	// errorCodeFields lists the fields that contain error codes, most specific first.
	errorCodeFields = "declinecode refusalreasoncode errorcode errorcodes code resultcode issue reason error type"
	// nestedErrorFields lists the fields that contain nested errors. Other fields are not searched because they may
	// echo the request.
	nestedErrorFields = "error errors details"
)

var (
	errorCodePattern  = regexp.MustCompile(`^[\w.-]{1,64}$`)
	longNumberPattern = regexp.MustCompile(`(\d.*){7}`) // could be a card number, IBAN, date or phone number
)

const maxErrorCodes = 3

// responseError returns an error that contains the response's status and the error codes from its JSON body.
func responseError(r Response) error {
	var body any
	_ = json.Unmarshal(r.Body, &body) // A non-JSON body, such as a gateway's error page, yields no codes.
	var codes []string
	for _, code := range errorCodes(body) {
		if len(codes) < maxErrorCodes && code != strconv.Itoa(r.Status) && !slices.Contains(codes, code) {
			codes = append(codes, code)
		}
	}
	if len(codes) == 0 {
		return fmt.Errorf("provider: status %d", r.Status)
	}
	return fmt.Errorf("provider: status %d (%s)", r.Status, strings.Join(codes, ", "))
}

// errorCodes extracts the codes from a JSON error object or an array of them. Codes from nested errors come first.
func errorCodes(v any) (codes []string) {
	for _, element := range asJSONArray(v) {
		object, _ := element.(map[string]any)
		for _, nested := range jsonFieldValues(object, nestedErrorFields) {
			codes = append(codes, errorCodes(nested)...)
		}
		for _, value := range jsonFieldValues(object, errorCodeFields) {
			if code, ok := asErrorCode(value); ok {
				codes = append(codes, code)
			}
		}
	}
	return codes
}

// jsonFieldValues returns the values of the named members, in the order of names. It flattens arrays.
func jsonFieldValues(object map[string]any, names string) (values []any) {
	keys := slices.Sorted(maps.Keys(object))
	for name := range strings.FieldsSeq(names) {
		for _, key := range keys {
			if strings.EqualFold(strings.ReplaceAll(key, "_", ""), name) {
				values = append(values, asJSONArray(object[key])...)
			}
		}
	}
	return values
}

// asJSONArray returns v if it is an array, and otherwise wraps it in a one-element array.
func asJSONArray(v any) []any {
	if array, ok := v.([]any); ok {
		return array
	}
	return []any{v}
}

func asErrorCode(v any) (code string, ok bool) {
	switch v := v.(type) {
	case float64:
		code = strconv.FormatFloat(v, 'f', -1, 64)
	case string:
		code = v
		if strings.HasPrefix(v, "https://") { // RFC 9457 identifies problem types by URL.
			code = v[strings.LastIndexAny(v, "/#")+1:]
		}
	}
	return code, errorCodePattern.MatchString(code) && !longNumberPattern.MatchString(code)
}
