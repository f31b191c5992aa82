package dynamo

import (
	"context"
	"errors"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// sharedTTLAttribute is the TTL attribute for a table that has other programs' items. None of them has this name.
const sharedTTLAttribute = "claimonce_ttl"

// A SetupPlan says what a table lacks, so that an operator can agree before the table is changed.
type SetupPlan struct {
	// Changes lists what Apply adds to an existing table, such as "index attention". It is empty if the table lacks
	// nothing, cannot hold records, or does not exist.
	Changes []string
	// Notes has the consequences of the changes. Show them together.
	Notes []string

	store *Store
	parts tableParts
}

// PlanSetup previews the setup of a table, and changes nothing. Unlike [Setup], the plan also switches TTL on for an
// existing table. It uses the attribute expires_at only if the table's only key is "id", and its first megabyte holds
// only records. Otherwise it uses claimonce_ttl, because another program's items may have an expires_at.
func PlanSetup(ctx context.Context, client *dynamodb.Client, table string) (*SetupPlan, error) {
	s, err := New(client, table, Config{})
	if err != nil {
		return nil, err
	}
	p := &SetupPlan{store: s}
	err = p.findMissingParts(ctx)
	if _, absent := errors.AsType[*types.ResourceNotFoundException](err); err != nil && !absent {
		return nil, s.wrapError("plan the setup of", err)
	}
	return p, nil
}

// Apply creates the table as [Setup] does. If the table exists, Apply makes the listed changes and no others.
func (p *SetupPlan) Apply(ctx context.Context) (Report, error) { return p.store.setup(ctx, p.parts) }

func (p *SetupPlan) findMissingParts(ctx context.Context) error {
	d, err := p.store.describe(ctx, regionItemID)
	switch {
	case err != nil:
		return err
	case d.tableErr != nil:
		return d.tableErr
	case !d.canHoldRecords() || d.table.TableStatus == types.TableStatusCreating:
		return nil
	}
	if err := p.planActiveRegion(ctx, d.table); err != nil {
		return err
	}
	p.planIndex(d.table)
	if d.ttl != nil && d.ttl.TimeToLiveStatus == types.TimeToLiveStatusDisabled {
		return p.planTTL(ctx, &d.layout)
	}
	return nil
}

func (p *SetupPlan) planActiveRegion(ctx context.Context, t *types.TableDescription) error {
	if p.store.isOnLocalServer(t) {
		return nil
	}
	region, err := p.store.activeRegion(ctx)
	if err == nil && region == "" {
		p.parts.activeRegion = true
		p.Changes = append(p.Changes, p.store.activeRegionPart())
	}
	return err
}

func (p *SetupPlan) planIndex(t *types.TableDescription) {
	if _, ok := attentionIndex(t); ok {
		return
	}
	p.parts.index = true
	if isProvisioned(t) { // Apply cannot add the index either, and gives the same advice.
		p.Notes = append(p.Notes, warnProvisioned)
		return
	}
	p.Changes = append(p.Changes, indexPart)
	p.Notes = append(p.Notes, "payments need the index, and plain jobs don't")
}

func (p *SetupPlan) planTTL(ctx context.Context, l *layout) error {
	shared, err := p.store.looksShared(ctx, l)
	if err != nil {
		return err
	}
	if shared {
		p.parts.ttl = sharedTTLAttribute
		p.Notes = append(p.Notes, "a table has only one TTL attribute; if another program needs TTL, switch it on "+
			"for that program's attribute instead. Restart your workers afterwards, so that their records get it")
	} else {
		p.parts.ttl = attrExpiresAt
		p.Notes = append(p.Notes, "DynamoDB would delete every item whose "+attrExpiresAt+" has passed, "+
			"whoever wrote it; a sample of the table has no other program's item")
	}
	p.Changes = append(p.Changes, ttlPart(p.parts.ttl))
	return nil
}

// looksShared reports whether other programs use the table. It reads one page, because a restored table can be huge.
func (s *Store) looksShared(ctx context.Context, l *layout) (shared bool, _ error) {
	if l.partitionKey != attrID || l.sortKey != "" {
		return true, nil
	}
	var out *dynamodb.ScanOutput
	err := s.callWithErrorAdvice(ctx, func(ctx context.Context) (err error) {
		out, err = s.client.Scan(ctx, &dynamodb.ScanInput{TableName: &s.table})
		return err
	})
	if err != nil {
		return false, err
	}
	for _, it := range out.Items {
		if _, isRecord := l.recordKey(it); !isRecord && !hasText(it, attrID, regionItemID) {
			return true, nil
		}
	}
	return false, nil
}
