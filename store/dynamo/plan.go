package dynamo

import (
	"context"
	"errors"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// addedTTLAttribute is the attribute used when enabling TTL on an existing table. It is not expires_at, because another
// program might use that name, now or later, and DynamoDB would then delete that program's items.
const addedTTLAttribute = "claimonce_ttl"

// A SetupPlan describes the changes that a table needs, so that an operator can approve them before they are applied.
type SetupPlan struct {
	// Changes lists what Apply will add to an existing table, such as "index attention". It is empty if the table needs
	// no changes, cannot hold records, or does not exist.
	Changes []string
	// Notes explains the consequences of the changes. Display it along with Changes.
	Notes []string

	store *Store
	parts tableParts
}

// PlanSetup previews the setup of a table without modifying it. Unlike [Setup], the plan also enables TTL on an
// existing table. It uses the claimonce_ttl attribute so that other programs' items do not expire.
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
	case errors.Is(err, errTableCreating):
		return nil
	case err != nil:
		return err
	case d.tableErr != nil:
		return d.tableErr
	case !d.canHoldRecords():
		return nil
	}
	if err := p.planActiveRegion(ctx, d.table); err != nil {
		return err
	}
	p.planIndex(d.table)
	if d.ttl != nil && d.ttl.TimeToLiveStatus == types.TimeToLiveStatusDisabled {
		p.planTTL()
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
	p.Notes = append(p.Notes, "payments need the index, but plain jobs don't")
}

func (p *SetupPlan) planTTL() {
	p.parts.ttl = addedTTLAttribute
	p.Changes = append(p.Changes, ttlPart(p.parts.ttl))
	p.Notes = append(p.Notes, "a table has only one TTL attribute; if another program needs TTL, or the table had it "+
		"before a restore, enable TTL on that attribute instead. Restart your workers afterward")
}
