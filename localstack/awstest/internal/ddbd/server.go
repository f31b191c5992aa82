package ddbd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/expr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// Server holds the tables of one account in one region. It is safe for concurrent use. Every call is atomic and blocks
// only to acquire the server's lock.
type Server struct {
	arnPrefix string // the part of a table ARN that precedes the table name

	mu      sync.Mutex
	tables  map[string]*table
	tokens  transactionTokenCache
	readLag time.Duration
}

var _ wire.Service = (*Server)(nil)

// New returns a server without tables, in account 000000000000 and region us-east-1.
func New() *Server { return NewInRegionAndAccount("us-east-1", "000000000000") }

// NewInRegionAndAccount is like New, but uses the given region and account, which affect only ARNs.
func NewInRegionAndAccount(region, account string) *Server {
	return &Server{
		arnPrefix: "arn:aws:dynamodb:" + region + ":" + account + ":table/",
		tables:    map[string]*table{},
		tokens:    transactionTokenCache{byToken: map[string]transactionTokenEntry{}},
	}
}

// SetReadLag makes GetItem, Query and Scan without ConsistentRead see the tables as they were d ago. The default, 0,
// makes every read strongly consistent. Writes made before the lag was enabled are visible immediately.
func (s *Server) SetReadLag(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readLag = d
}

// Call runs one operation, such as "PutItem". The result can be marshaled to JSON and is never modified afterward.
func (s *Server) Call(_ context.Context, op string, body []byte) (any, *wire.Error) {
	switch op {
	case "PutItem":
		return decodeAndRun(s, body, s.putItem)
	case "GetItem":
		return decodeAndRun(s, body, s.getItem)
	case "UpdateItem":
		return decodeAndRun(s, body, s.updateItem)
	case "DeleteItem":
		return decodeAndRun(s, body, s.deleteItem)
	case "Query":
		return decodeAndRun(s, body, s.query)
	case "Scan":
		return decodeAndRun(s, body, s.scan)
	case "TransactWriteItems":
		return decodeAndRun(s, body, s.transactWriteItems)
	case "BatchWriteItem":
		return decodeAndRun(s, body, s.batchWriteItem)
	default:
		return s.callTableOperation(op, body)
	}
}

func (s *Server) callTableOperation(op string, body []byte) (any, *wire.Error) {
	switch op {
	case "CreateTable":
		return decodeAndRun(s, body, s.createTable)
	case "DescribeTable":
		return decodeAndRun(s, body, s.describeTable)
	case "UpdateTable":
		return decodeAndRun(s, body, s.updateTable)
	case "DeleteTable":
		return decodeAndRun(s, body, s.deleteTable)
	case "ListTables":
		return decodeAndRun(s, body, s.listTables)
	case "UpdateTimeToLive":
		return decodeAndRun(s, body, s.updateTimeToLive)
	case "DescribeTimeToLive":
		return decodeAndRun(s, body, s.describeTimeToLive)
	default:
		return nil, apiError(codeUnknownOperation, "")
	}
}

// decodeAndRun decodes the input outside the lock and runs one operation inside it.
func decodeAndRun[I any](s *Server, body []byte, f func(*I) (any, error)) (any, *wire.Error) {
	in := new(I)
	if err := json.Unmarshal(body, in); err != nil {
		return nil, classifyDecodeError(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	out, err := f(in)
	if err != nil {
		return nil, wireError(err)
	}
	return out, nil
}

// Items returns a table's items as plain Go values in scan order, or nil if there is no such table. It is not billed.
func (s *Server) Items(table string) []map[string]any {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tables[table]
	if t == nil {
		return nil
	}
	items := []map[string]any{}
	for row := range t.rows.ascendFrom(rowKey{}) {
		items = append(items, row.item.ToGo())
	}
	return items
}

// expressionAttributeValues decodes ExpressionAttributeValues so that the error for an invalid value includes its
// placeholder.
type expressionAttributeValues map[string]attr.Value

// UnmarshalJSON implements [json.Unmarshaler].
func (ea *expressionAttributeValues) UnmarshalJSON(b []byte) error {
	var raw map[string]json.RawMessage
	if err := json.Unmarshal(b, &raw); err != nil || raw == nil {
		return err
	}
	*ea = make(expressionAttributeValues, len(raw))
	for _, key := range slices.Sorted(maps.Keys(raw)) {
		var v attr.Value
		if err := v.UnmarshalJSON(raw[key]); err != nil {
			if e, ok := err.(*attr.ValidationError); ok {
				return &attr.ValidationError{
					Message: "ExpressionAttributeValues contains invalid value: " + e.Message + " for key " + key,
				}
			}
			return err
		}
		(*ea)[key] = v
	}
	return nil
}

// expressionPlaceholders holds the parameters shared by all requests that accept expressions.
type expressionPlaceholders struct {
	ExpressionAttributeNames  map[string]string
	ExpressionAttributeValues expressionAttributeValues
}

// A namedExpression pairs an expression with the name of its request parameter. text is nil if the parameter is absent.
type namedExpression struct {
	name string
	text *string
}

// validatedPlaceholders returns the request's placeholders after checking that it has an expression that can use them.
func (p expressionPlaceholders) validatedPlaceholders(expressions ...namedExpression) (*expr.Placeholders, error) {
	given, absent := false, []string{}
	for _, e := range expressions {
		given = given || e.text != nil
		if e.name == "ProjectionExpression" {
			continue
		}
		if e.text != nil {
			absent = nil
		} else if absent != nil {
			absent = append(absent, e.name)
		}
	}
	if p.ExpressionAttributeNames != nil && !given {
		return nil, validationError("ExpressionAttributeNames can only be specified when using expressions")
	}
	if p.ExpressionAttributeValues != nil && absent != nil {
		verb := " is null"
		if len(absent) > 1 {
			verb = " are null"
		}
		return nil, validationError("ExpressionAttributeValues can only be specified when using expressions: %s%s",
			strings.Join(absent, " and "), verb)
	}
	return expr.NewPlaceholders(p.ExpressionAttributeNames, p.ExpressionAttributeValues)
}

// legacyParams catches the parameters that predate expressions, so that a client still using them gets an error rather
// than an unconditional write.
type legacyParams struct {
	Expected, AttributeUpdates, AttributesToGet, ConditionalOperator json.RawMessage
	KeyConditions, QueryFilter, ScanFilter                           json.RawMessage
}

func (l legacyParams) check() error {
	for name, given := range map[string]json.RawMessage{
		"Expected": l.Expected, "AttributeUpdates": l.AttributeUpdates, "AttributesToGet": l.AttributesToGet,
		"ConditionalOperator": l.ConditionalOperator, "KeyConditions": l.KeyConditions,
		"QueryFilter": l.QueryFilter, "ScanFilter": l.ScanFilter,
	} {
		if given != nil && string(given) != "null" {
			return unsupportedError("the legacy parameter " + name + " (use an expression)")
		}
	}
	return nil
}

const (
	codePrefix           = "com.amazonaws.dynamodb.v20120810#"
	codeValidation       = "com.amazon.coral.validate#ValidationException"
	codeSerialization    = "com.amazon.coral.service#SerializationException"
	codeUnknownOperation = "com.amazon.coral.service#UnknownOperationException"
	codeConditional      = codePrefix + "ConditionalCheckFailedException"
	codeCanceled         = codePrefix + "TransactionCanceledException"
	codeTokenMismatch    = codePrefix + "IdempotentParameterMismatchException"
	codeNotFound         = codePrefix + "ResourceNotFoundException"
	codeInUse            = codePrefix + "ResourceInUseException"
	conditionMessage     = "The conditional request failed"
)

func apiError(code, format string, args ...any) *wire.Error {
	return &wire.Error{Status: http.StatusBadRequest, Code: code, Message: fmt.Sprintf(format, args...)}
}

func validationError(format string, args ...any) *wire.Error {
	return apiError(codeValidation, format, args...)
}

// invalidValueError returns the service's validation error for one parameter.
func invalidValueError(value, member, constraint string) *wire.Error {
	return validationError("1 validation error detected: Value %s at '%s' failed to satisfy constraint: %s",
		value, member, constraint)
}

func missingMemberError(member string) *wire.Error {
	return invalidValueError("null", member, "Member must not be null")
}

// checkEnum rejects a non-empty value that is not in set.
func checkEnum(value, member string, set ...string) error {
	if value == "" || slices.Contains(set, value) {
		return nil
	}
	return invalidValueError("'"+value+"'", member, "Member must satisfy enum value set: ["+strings.Join(set, ", ")+"]")
}

func unsupportedError(what string) *wire.Error {
	return validationError("%s is not supported by awstest", what)
}

// wireError turns the error of an operation or a parser into the error that the client gets.
func wireError(err error) *wire.Error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e
	}
	if e, ok := errors.AsType[*attr.ValidationError](err); ok {
		return validationError("%s", e.Message)
	}
	if e, ok := errors.AsType[*expr.ValidationError](err); ok {
		return validationError("%s", e.Message)
	}
	return &wire.Error{
		Status: http.StatusInternalServerError, Code: codePrefix + "InternalServerError", Message: err.Error(),
	}
}

// classifyDecodeError distinguishes an invalid value from JSON of the wrong shape, as the service does.
func classifyDecodeError(err error) *wire.Error {
	if _, ok := errors.AsType[*attr.ValidationError](err); ok {
		return wireError(err)
	}
	return apiError(codeSerialization, "%s", err.Error())
}

// checkRange rejects n if it is outside [low, high]. A negative high means that there is no upper bound.
func checkRange(n int, member string, low, high int) error {
	value := fmt.Sprintf("'%d'", n)
	if n < low {
		return invalidValueError(value, member, fmt.Sprintf("Member must have value greater than or equal to %d", low))
	}
	if high >= 0 && n > high {
		return invalidValueError(value, member, fmt.Sprintf("Member must have value less than or equal to %d", high))
	}
	return nil
}
