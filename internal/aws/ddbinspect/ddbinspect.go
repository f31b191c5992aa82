// Package ddbinspect inspects a DynamoDB table that others may have created. It checks the keys, waits until the table
// is usable, and explains rejected calls.
package ddbinspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/internal/stdext/backoff"
)

// The keys of an audit table. The store knows them too, so that it can reject that table if the two are mixed up.
const (
	AuditPartitionKey = "operation"
	AuditSortKey      = "entry_at"
)

// StatusProblems says so if a table's status allows no reads and writes.
func StatusProblems(t *types.TableDescription) []string {
	if s := t.TableStatus; s != "" && s != types.TableStatusActive && s != types.TableStatusUpdating {
		return []string{fmt.Sprintf("its status is %s: wait until it is ACTIVE", s)}
	}
	return nil
}

// SchemaProblems lists what is wrong with a table's status, and how its keys differ from schema.
func SchemaProblems(
	t *types.TableDescription, schema []types.KeySchemaElement, defs []types.AttributeDefinition,
) []string {
	problems := StatusProblems(t)
	if got, want := FormatKeySchema(t.KeySchema, t.AttributeDefinitions), FormatKeySchema(schema, defs); got != want {
		problems = append(problems, fmt.Sprintf("its key is %s, not %s, which cannot be changed: use another table",
			got, want))
	}
	return problems
}

// IsTTLOff reports whether TTL is off or being switched off. It is true for nil.
func IsTTLOff(d *types.TimeToLiveDescription) bool {
	return d == nil ||
		d.TimeToLiveStatus != types.TimeToLiveStatusEnabled && d.TimeToLiveStatus != types.TimeToLiveStatusEnabling
}

// FormatKeySchema formats a key schema, for example "id (S, HASH)".
func FormatKeySchema(schema []types.KeySchemaElement, defs []types.AttributeDefinition) string {
	parts := make([]string, 0, len(schema))
	for _, k := range schema {
		kind := types.ScalarAttributeType("?")
		if i := slices.IndexFunc(defs, func(d types.AttributeDefinition) bool {
			return aws.ToString(d.AttributeName) == aws.ToString(k.AttributeName)
		}); i >= 0 {
			kind = defs[i].AttributeType
		}
		parts = append(parts, fmt.Sprintf("%s (%s, %s)", aws.ToString(k.AttributeName), kind, k.KeyType))
	}
	return strings.Join(parts, " and ")
}

// WaitUntilActive waits until a table is usable and ready agrees, or until ctx ends. A new table may briefly not be
// found, because DescribeTable is eventually consistent (see its API reference).
func WaitUntilActive(
	ctx context.Context, describe func(context.Context) (*types.TableDescription, error),
	ready func(*types.TableDescription) bool,
) (*types.TableDescription, error) {
	const firstWait, longestWait = 100 * time.Millisecond, 5 * time.Second
	for try := 0; ; try++ {
		t, err := describe(ctx)
		if _, missing := errors.AsType[*types.ResourceNotFoundException](err); err != nil && !missing {
			return nil, err
		}
		if err == nil && ready(t) {
			return t, nil
		}
		if !backoff.Sleep(ctx, backoff.ExponentialDelay(firstWait, longestWait, try)) {
			return nil, fmt.Errorf("it did not become ACTIVE in time: %w", ctx.Err())
		}
	}
}

// IsAccessDenied reports whether the credentials are good, but lack the permission.
func IsAccessDenied(err error) bool { return errorCode(err) == "AccessDeniedException" }

// IsInvalidRequest reports whether DynamoDB rejects the form of a request, such as a key that does not fit the table.
func IsInvalidRequest(err error) bool { return errorCode(err) == "ValidationException" }

// IsThrottled reports whether DynamoDB limits the rate of a call that describes or changes a table.
func IsThrottled(err error) bool {
	code := errorCode(err)
	return code == "ThrottlingException" || code == "LimitExceededException"
}

// IsUnsupported reports whether the server lacks the operation. Some local servers lack the TTL calls.
func IsUnsupported(err error) bool {
	code := errorCode(err)
	return code == "UnknownOperationException" || code == "UnknownOperation"
}

func errorCode(err error) string {
	if coded, ok := errors.AsType[smithy.APIError](err); ok {
		return coded.ErrorCode()
	}
	return ""
}
