package dynamoaudit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/ops/audit"
)

// KeepForever is the [Config.Retention] value for entries that never expire.
const KeepForever time.Duration = -1

// The partition key holds the tenant, the operation and the key's hash, never the key itself. The sort key holds the
// time and the ID, so writing an entry twice overwrites the same item. Entries that are kept forever have no
// expires_at.
const (
	attrOperation      = ddbinspect.AuditPartitionKey
	attrEntryAt        = ddbinspect.AuditSortKey
	attrExpiresAt      = "expires_at"
	attrEntry          = "entry" // JSON
	droppedPartition   = "dropped"
	decisionsPartition = "decisions"
	maxBatchPuts       = 25 // maximum number of items per BatchWriteItem call
	timeLayout         = "2006-01-02T15:04:05.000000000Z"
)

// defaultRetention covers one year plus time for the annual audit.
const defaultRetention = 400 * 24 * time.Hour

// Config holds the settings of a [Table]. Fields left at zero use their defaults.
type Config struct {
	// Retention is how long an entry is kept. Set it to what your auditors require, or to [KeepForever]. DynamoDB may
	// take several days to delete an expired entry. Entries written by the claimonce command never expire.
	//
	// The default is 400 days.
	Retention time.Duration
}

// A Table is an [audit.Sink] and an [audit.Reader] backed by a DynamoDB table. It is safe for concurrent use.
//
// Invariants:
//   - An item's key depends only on its entry, so a repeated append creates no duplicates.
//   - Each entry that names an operator is copied to the "decisions" partition, which IAM must prevent workers from
//     writing to. If the copy is missing, reads mark the entry with [audit.Entry.AsUnverified].
type Table struct {
	client *dynamodb.Client
	table  string
	cfg    Config
}

var (
	_ audit.Sink   = (*Table)(nil)
	_ audit.Reader = (*Table)(nil)
)

// New returns a Table that uses a copy of client. It makes no network calls.
func New(client *dynamodb.Client, table string, cfg Config) (*Table, error) {
	var p configcheck.Problems
	p.AddIf(client == nil, "the client is nil: create one with dynamodb.NewFromConfig")
	p.AddIf(table == "", "the table name is empty")
	p.CheckMissingTimeUnit("the Retention", cfg.Retention, time.Hour)
	p.AddIf(cfg.Retention < 0 && cfg.Retention != KeepForever,
		"the Retention is %v; it must be positive, 0 for the default, or KeepForever", cfg.Retention)
	if err := errors.Join(p...); err != nil {
		return nil, fmt.Errorf("dynamoaudit: cannot create the sink: %w", err)
	}
	cfg.Retention = cmp.Or(cfg.Retention, defaultRetention)
	clone := dynamodb.New(client.Options(), func(o *dynamodb.Options) {
		o.HTTPClient = awsclient.NewBufferingHTTPClient(o.HTTPClient)
	})
	return &Table{client: clone, table: table, cfg: cfg}, nil
}

// Append implements [audit.Sink]. It makes one BatchWriteItem call per 25 items and retries unprocessed items with
// backoff until ctx is done. Each item costs one write unit per KB, rounded up, and most are under 1 KB. An entry is
// stored as one item, plus one copy if it is an outcome and one if it names an operator, so that [Table.Outcomes] and
// [Table.Decisions] need no index.
func (t *Table) Append(ctx context.Context, entries []audit.Entry) error {
	puts := make([]types.WriteRequest, 0, len(entries))
	for _, e := range entries {
		it, err := t.encodeEntry(e)
		if err != nil {
			return fmt.Errorf("%w: %w", audit.ErrRejected, err)
		}
		puts = append(puts, types.WriteRequest{PutRequest: &types.PutRequest{Item: it}})
		if e.Operator != "" {
			it = maps.Clone(it)
			it[attrOperation] = stringAttr(decisionsPartition)
			puts = append(puts, types.WriteRequest{PutRequest: &types.PutRequest{Item: it}})
		}
		if e.IsOutcome() {
			puts = append(puts, types.WriteRequest{PutRequest: &types.PutRequest{Item: t.copyToOutcomeShard(e, it)}})
		}
	}
	for batch := range slices.Chunk(puts, maxBatchPuts) {
		if err := t.batchWrite(ctx, batch); err != nil {
			return t.wrapError("append to", classifyError(err))
		}
	}
	return nil
}

func (t *Table) batchWrite(ctx context.Context, puts []types.WriteRequest) error {
	const minBackoff, maxBackoff = 50 * time.Millisecond, time.Second
	for try := 0; ; try++ {
		out, err := t.client.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{
			RequestItems: map[string][]types.WriteRequest{t.table: puts},
		})
		if err != nil {
			return err
		}
		puts = out.UnprocessedItems[t.table]
		if len(puts) == 0 {
			return nil
		}
		if !backoff.Sleep(ctx, backoff.ExponentialDelay(minBackoff, maxBackoff, try)) {
			return fmt.Errorf("%d entries remain unprocessed: %w", len(puts), ctx.Err())
		}
	}
}

func (t *Table) encodeEntry(e audit.Entry) (map[string]types.AttributeValue, error) {
	data, err := json.Marshal(e)
	if err != nil {
		return nil, err
	}
	it := map[string]types.AttributeValue{
		attrOperation: stringAttr(partitionKey(e)), attrEntryAt: stringAttr(sortKey(e)),
		attrEntry: stringAttr(string(data)),
	}
	if t.cfg.Retention != KeepForever {
		it[attrExpiresAt] = ttlValue(e.Time.Add(t.cfg.Retention))
	}
	return it, nil
}

func sortKey(e audit.Entry) string { return e.Time.UTC().Format(timeLayout) + " " + e.ID }

// ttlValue encodes at as a TTL attribute, rounding up to a whole second.
func ttlValue(at time.Time) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: strconv.FormatInt(at.Add(time.Second-1).Unix(), 10)}
}

// partitionKey returns an entry's partition key. An operation's partition key starts with a digit, so it cannot collide
// with the partitions "dropped" and "decisions".
func partitionKey(e audit.Entry) string {
	if e.Event == audit.EventDropped {
		return droppedPartition
	}
	return dedupe.Key{Tenant: e.Tenant, Operation: e.Operation, ID: e.KeyHash}.StoreID()
}

func stringAttr(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }

// Open opens a table using the AWS SDK's default configuration (profile, region, AWS_ENDPOINT_URL and so on). Use opts
// to customize how the configuration is loaded.
//
// It checks the table's keys with one DescribeTable call, and its error says how to fix a problem. It skips the check
// if that call is denied or AWS is overloaded. To check TTL too, use [Table.Check].
func Open(ctx context.Context, table string, cfg Config, opts ...func(*config.LoadOptions) error) (*Table, error) {
	awsCfg, _, err := awsclient.LoadConfig(ctx, "DYNAMODB", opts...)
	if ctx.Err() == nil && awsclient.IsTransientConfigError(err) { // The first append will retry loading credentials.
		return New(dynamodb.NewFromConfig(awsCfg), table, cfg)
	}
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", dedupe.ErrMisconfigured, err)
	}
	if err != nil {
		return nil, fmt.Errorf("dynamoaudit: open table %s: %w", table, err)
	}
	t, err := New(dynamodb.NewFromConfig(awsCfg), table, cfg)
	if err != nil {
		return nil, err
	}
	d, err := t.describe(ctx)
	if ddbinspect.IsAccessDenied(err) || awsclient.IsOverloaded(err) {
		return t, nil
	}
	if err != nil {
		return nil, t.wrapError("open", classifyError(err))
	}
	if err := t.misconfiguredError(checkTable(d)); err != nil {
		return nil, err
	}
	return t, nil
}

func (t *Table) wrapError(action string, err error) error {
	return fmt.Errorf("dynamoaudit: %s table %s in region %s: %w", action, t.table, t.client.Options().Region, err)
}

// classifyError classifies a read or write error: a misconfiguration, entries that can never be stored, or neither.
func classifyError(err error) error {
	apiErr, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return err
	}
	if ddbinspect.IsKMSKeyUnusable(err) {
		return fmt.Errorf("%w: %s: %w", dedupe.ErrMisconfigured, ddbinspect.KMSKeyAdvice, err)
	}
	switch apiErr.ErrorCode() {
	case "ResourceNotFoundException":
		return fmt.Errorf("%w: there is no such table; create it with Setup: %w", dedupe.ErrMisconfigured, err)
	case "UnrecognizedClientException":
		return fmt.Errorf("%w: %s: %w", dedupe.ErrMisconfigured, awsclient.RejectedCredentialsAdvice, err)
	case "AccessDeniedException":
		return fmt.Errorf("%w: the credentials were rejected or lack a required permission: %w",
			dedupe.ErrMisconfigured, err)
	case "ValidationException":
		if strings.Contains(apiErr.ErrorMessage(), "size") {
			return fmt.Errorf("%w: %w", audit.ErrRejected, err)
		}
		return fmt.Errorf("%w: the table may have the wrong key schema; verify it with Check: %w",
			dedupe.ErrMisconfigured, err)
	}
	return err
}
