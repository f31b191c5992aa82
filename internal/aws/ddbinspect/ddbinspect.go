// Package ddbinspect inspects a DynamoDB table that may have been created outside claimonce. It checks the key schema,
// waits for the table to become usable, and classifies API errors.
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

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// The key attributes of an audit table. The store uses them to reject an audit table that it was given by mistake.
const (
	AuditPartitionKey = "operation"
	AuditSortKey      = "entry_at"
)

// SchemaProblems lists what is wrong with a table's status, and how its keys differ from schema.
func SchemaProblems(
	t *types.TableDescription, schema []types.KeySchemaElement, defs []types.AttributeDefinition,
) []string {
	problems := StatusProblems(t)
	if got, want := FormatKeySchema(t.KeySchema, t.AttributeDefinitions), FormatKeySchema(schema, defs); got != want {
		problems = append(problems, fmt.Sprintf("its key is %s, not %s; keys cannot be changed, so use another table",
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

// WaitUntilActive polls a table until ready returns true or ctx is done. It retries if the table is not found, because
// DescribeTable is eventually consistent and may briefly miss a new table (see its API reference).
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
			return nil, fmt.Errorf("the table did not become ACTIVE in time: %w", ctx.Err())
		}
	}
}

// IsAccessDenied reports whether err means that the credentials are valid but lack a required permission.
func IsAccessDenied(err error) bool { return errorCode(err) == "AccessDeniedException" }

// IsInvalidRequest reports whether DynamoDB rejected a request as invalid, for example because its key does not match
// the table's schema.
func IsInvalidRequest(err error) bool {
	return errorCode(err) == "ValidationException" && !IsKMSKeyUnusable(err)
}

// KMSKeyAdvice explains an error for which [IsKMSKeyUnusable] is true.
const KMSKeyAdvice = "a table's KMS key cannot be used: enable the key, and allow these credentials kms:Decrypt on it"

// IsKMSKeyUnusable reports whether a call failed because a table's KMS key is disabled, deleted or denied. DynamoDB has
// no error code for that, so only the message distinguishes it from a malformed request or a missing permission on the
// table. See A145 in tests/verifyaws/README.md.
func IsKMSKeyUnusable(err error) bool {
	apiErr, ok := errors.AsType[smithy.APIError](err)
	return ok && (apiErr.ErrorCode() == "ValidationException" || IsAccessDenied(err)) &&
		strings.HasPrefix(apiErr.ErrorMessage(), "KMS ")
}

// IsThrottled reports whether DynamoDB throttled a call that describes or changes a table.
func IsThrottled(err error) bool {
	code := errorCode(err)
	return code == "ThrottlingException" || code == "LimitExceededException"
}

// IsUnsupported reports whether err means that the server does not implement the operation. For example, some emulators
// do not implement the TTL calls.
func IsUnsupported(err error) bool {
	code := errorCode(err)
	return code == "UnknownOperationException" || code == "UnknownOperation"
}

func errorCode(err error) string {
	if apiErr, ok := errors.AsType[smithy.APIError](err); ok {
		return apiErr.ErrorCode()
	}
	return ""
}
