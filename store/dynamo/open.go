package dynamo

import (
	"context"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/awsenv"
	"github.com/claimonce/claimonce/internal/ddbtable"
	"github.com/claimonce/claimonce/store"
)

// Open opens a table using the SDK's usual environment (profile, region, AWS_ENDPOINT_URL and so on). opts change how
// the environment is read. For other settings see [New].
//
// Open checks the table once with DescribeTable, or by reading an item if that is denied. Its error says what is
// missing and what to do, and wraps [store.ErrSetup] if only a person can fix it.
func Open(ctx context.Context, table string, opts ...func(*config.LoadOptions) error) (*Store, error) {
	cfg, _, err := awsenv.Load(ctx, "DYNAMODB", opts...)
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", store.ErrSetup, err)
	}
	if err != nil {
		return nil, fmt.Errorf("dynamo: open table %s: %w", table, err)
	}
	s, err := New(dynamodb.NewFromConfig(cfg), table, Config{})
	if err != nil {
		return nil, err
	}
	t, err := s.describe(ctx)
	if ddbtable.Forbidden(err) {
		if err := s.readable(ctx); err != nil {
			return nil, s.failed("open", err)
		}
		return s, nil
	}
	if err != nil {
		return nil, s.failed("open", err)
	}
	if problems := checkTable(t); len(problems) > 0 {
		return nil, s.unfit(problems)
	}
	return s, nil
}
