package dynamo

import (
	"context"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/awsclient"
	"github.com/claimonce/claimonce/internal/ddbtable"
)

// Open opens a table using the SDK's usual environment (profile, region, AWS_ENDPOINT_URL and so on). opts change how
// the environment is read.
//
// Open checks the table's keys with one DescribeTable call, and its error says how to fix a problem. If that call is
// denied, Open skips the check, because a worker only needs to write. The first append then reveals any problem.
// Open also skips the check if DynamoDB or the service that issues credentials is overloaded.
// To check TTL too, use [Table.Check].
func Open(ctx context.Context, table string, cfg Config, opts ...func(*config.LoadOptions) error) (*Table, error) {
	env, _, err := awsclient.Load(ctx, "DYNAMODB", opts...)
	if ctx.Err() == nil && awsclient.Passing(err) { // The first append asks for credentials again.
		return New(dynamodb.NewFromConfig(env), table, cfg)
	}
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", dedupe.ErrSetup, err)
	}
	if err != nil {
		return nil, fmt.Errorf("audit/dynamo: open table %s: %w", table, err)
	}
	t, err := New(dynamodb.NewFromConfig(env), table, cfg)
	if err != nil {
		return nil, err
	}
	d, err := t.describe(ctx)
	if ddbtable.Forbidden(err) || awsclient.Overloaded(err) {
		return t, nil
	}
	if err != nil {
		return nil, t.failed("open", causeOf(err))
	}
	if err := t.unfit(checkTable(d)); err != nil {
		return nil, err
	}
	return t, nil
}
