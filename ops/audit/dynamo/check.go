package dynamo

import (
	"context"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/ddbtable"
)

// Check verifies the table's keys and TTL, and lists all problems in one error that wraps [dedupe.ErrSetup]. It ignores
// TTL if entries are kept forever or the server does not support TTL. It calls dynamodb:DescribeTable and
// dynamodb:DescribeTimeToLive once each and needs both permissions.
func (t *Table) Check(ctx context.Context) error {
	d, err := t.describe(ctx)
	if err != nil {
		return t.failed("check", causeOf(err))
	}
	problems := checkTable(d)
	if t.cfg.Retention != KeepForever {
		ttl, err := t.describeTTL(ctx)
		switch {
		case err == nil:
			problems = append(problems, checkTTL(ttl)...)
		case !ddbtable.Incapable(err):
			return t.failed("check", causeOf(err))
		}
	}
	return t.unfit(problems)
}

// unfit joins the problems into one error, or returns nil.
func (t *Table) unfit(problems []string) error {
	if len(problems) == 0 {
		return nil
	}
	return t.failed("check", fmt.Errorf("%w: it cannot be used as it is:\n\t%s",
		dedupe.ErrSetup, strings.Join(problems, "\n\t")))
}

func (t *Table) describe(ctx context.Context) (*types.TableDescription, error) {
	out, err := t.client.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &t.table})
	if err != nil {
		return nil, err
	}
	return out.Table, nil
}

func (t *Table) describeTTL(ctx context.Context) (*types.TimeToLiveDescription, error) {
	out, err := t.client.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &t.table})
	if err != nil {
		return nil, err
	}
	return out.TimeToLiveDescription, nil
}

func checkTable(d *types.TableDescription) []string {
	ours := tableInput("")
	return ddbtable.Problems(d, ours.KeySchema, ours.AttributeDefinitions)
}

func checkTTL(d *types.TimeToLiveDescription) []string {
	switch {
	case ttlOff(d) || d.TimeToLiveStatus == types.TimeToLiveStatusDisabling:
		return []string{"its TTL is off, so expired entries stay forever: " +
			"Setup switches it on for the attribute " + attrExpiresAt}
	case aws.ToString(d.AttributeName) != attrExpiresAt:
		return []string{fmt.Sprintf("its TTL is on the attribute %s, not %s, so expired entries stay forever",
			aws.ToString(d.AttributeName), attrExpiresAt)}
	}
	return nil
}

// ttlOff reports whether TTL can be enabled. That is impossible for up to an hour after it was disabled.
func ttlOff(d *types.TimeToLiveDescription) bool {
	return d == nil || d.TimeToLiveStatus == "" || d.TimeToLiveStatus == types.TimeToLiveStatusDisabled
}
