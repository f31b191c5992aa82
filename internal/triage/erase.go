package triage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/store"
)

// This file erases the application's data from finished records; package rules defines what is removed. Like a bulk
// decision, an erasure is previewed first and then applied with two audit entries per record. Its plan holds keys
// instead of records, because one tenant can have more results than fit in memory.

// An EraseFilter selects the records in its scope that have all of its labels.
type EraseFilter struct {
	Scope

	Labels LabelFilter
}

func (f EraseFilter) match(rec store.Record) labelMatch {
	if !f.Contains(rec.Key) {
		return labelsDiffer
	}
	return f.Labels.match(rec.Labels)
}

// reasonLabelCut leaves the decision to an operator, because the record may be another person's.
const reasonLabelCut = "its labels were cut when they were stored, so it may match; " +
	"inspect it, and erase it by key if it does"

// CheckActor returns an error if by is incomplete, or if its reason would copy a label's value into the audit trail,
// from where it cannot be erased.
func (f EraseFilter) CheckActor(by Actor) error {
	for name, value := range f.Labels {
		if strings.Contains(wordsOf(by.Reason), wordsOf(value)) {
			return fmt.Errorf("%w: the reason contains the value of the label %q, which would stay in the audit "+
				"trail; give a ticket number instead", ErrIncompleteDecision, name)
		}
	}
	return by.validate()
}

// wordsOf returns the words of text in lower case, each between spaces, so that "47" is not found in "ticket 4711".
func wordsOf(text string) string {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsNumber(r) }
	return " " + strings.Join(strings.FieldsFunc(strings.ToLower(text), isSeparator), " ") + " "
}

// An EraseStatus says how far the erasure of one record has come. Its values appear in the CLI's JSON output.
type EraseStatus string

// The values of [EraseStatus].
const (
	ErasePlanned   EraseStatus = "planned"
	EraseDone      EraseStatus = "erased"
	EraseUnchanged EraseStatus = "unchanged" // the record has nothing left to erase
	EraseSkipped   EraseStatus = "skipped"
)

// An EraseItem is one record in an erasure.
type EraseItem struct {
	Key        dedupe.Key
	State      dedupe.State // empty if the record is unreadable
	Status     EraseStatus
	SkipReason string
	Blob       string // the ID of a result in a blob store, which an erasure cannot delete
}

func (item EraseItem) skipped(reason string) EraseItem {
	item.Status, item.SkipReason = EraseSkipped, reason
	return item
}

// PlanErase previews erasing the records that match filter. It scans the table.
func (c *Client) PlanErase(ctx context.Context, filter EraseFilter, opts tablescan.Options) ([]EraseItem, error) {
	var plan []EraseItem
	scan := tablescan.NewOperatorScan(ctx, c.engine(), opts)
	scan.Query.OnUnreadable = func(id string, _ error) {
		// The labels are unknown, so the record is reported unless its key rules it out.
		if key, err := store.ParseStoreID(id); err != nil || filter.Contains(key) {
			plan = append(plan, EraseItem{Key: key}.skipped(reasonUnreadable))
		}
	}
	err := scan.Run(ctx, func(page store.Page, _ tablescan.ResumePosition) error {
		for _, rec := range page.Records {
			switch filter.match(rec) {
			case labelsMatch:
				plan = append(plan, c.planEraseItem(rec))
			case labelsMayMatch:
				plan = append(plan, EraseItem{Key: rec.Key, State: c.StateOf(rec)}.skipped(reasonLabelCut))
			case labelsDiffer:
			}
		}
		return nil
	})
	return plan, err
}

// PlanEraseKeys previews erasing the records of keys, using one read per key. Duplicate keys are ignored.
func (c *Client) PlanEraseKeys(
	ctx context.Context, keys []dedupe.Key, opts RateAndProgressOptions,
) ([]EraseItem, error) {
	keys, err := c.distinctKeys(keys)
	if err != nil {
		return nil, err
	}
	return MapConcurrently(ctx, opts, keys, func(key dedupe.Key) (EraseItem, error) {
		_, item, err := c.loadEraseItem(ctx, key)
		return item, err
	})
}

// loadEraseItem reads from the store, because the engine hides an expired record although its data is still there.
func (c *Client) loadEraseItem(ctx context.Context, key dedupe.Key) (store.Record, EraseItem, error) {
	rec, err := c.engine().Store().Load(ctx, key)
	rec.Key = key
	switch {
	case engine.IsAnyError(err, store.ErrCorrupt, store.ErrNewerSchema):
		return rec, EraseItem{Key: key}.skipped(reasonUnreadable), nil
	case err != nil:
		return rec, EraseItem{}, &engine.Error{Op: "load", Key: key, Err: err}
	}
	return rec, c.planEraseItem(rec), nil
}

func (c *Client) planEraseItem(rec store.Record) EraseItem {
	if rec.Validate() != nil {
		return EraseItem{Key: rec.Key}.skipped(reasonUnreadable)
	}
	item := EraseItem{Key: rec.Key, State: c.StateOf(rec), Status: ErasePlanned}
	switch reason := rules.CheckErasable(&rec); {
	case engine.IsReconcilerCheckpoint(rec):
		return item.skipped("the record holds the state of the reconcilers, not an operation")
	case reason != "" && c.engine().Rules().IsExpired(rec, c.engine().Now()):
		return item.skipped("the operation never finished, and its record has expired; purge deletes it")
	case reason != "":
		return item.skipped(reason)
	case rules.IsErased(&rec):
		item.Status = EraseUnchanged
	}
	if rec.Result != nil {
		item.Blob = rec.Result.Blob
	}
	return item
}

// Erase erases the records that plan marks as [ErasePlanned], and updates their items. It reads each record again, and
// skips it if it no longer matches filter or may no longer be erased.
//
// Erase stops at the first error, but plan still shows what was done. To continue, make a new plan.
func (c *Client) Erase(
	ctx context.Context, plan []EraseItem, filter EraseFilter, by Actor, opts RateAndProgressOptions,
) error {
	if err := filter.CheckActor(by); err != nil {
		return err
	}
	var planned []*EraseItem
	for i := range plan {
		if plan[i].Status == ErasePlanned {
			planned = append(planned, &plan[i])
		}
	}
	_, err := MapConcurrently(ctx, opts, planned, func(item *EraseItem) (_ struct{}, err error) {
		*item, err = c.eraseItem(ctx, *item, filter, by)
		return struct{}{}, err
	})
	return err
}

func (c *Client) eraseItem(ctx context.Context, planned EraseItem, filter EraseFilter, by Actor) (EraseItem, error) {
	const changed = "the record has changed since the preview; run the same command again"
	rec, item, err := c.loadEraseItem(ctx, planned.Key)
	switch {
	case err != nil:
		return planned, err
	case item.Status != ErasePlanned:
		return item, nil
	// The key may have expired and been reused for somebody else, or the preview did not show this blob.
	case filter.match(rec) != labelsMatch, item.Blob != planned.Blob:
		return planned.skipped(changed), nil
	}
	action := rules.ActionErase.String()
	if err := c.WriteIntentAuditEntry(ctx, by, action, rec); err != nil {
		return item, err
	}
	event := rules.OperatorOverride{Action: rules.ActionErase, Operator: by.Name, Reason: by.Reason}
	switch _, err = c.writeDecision(ctx, rec, event, action, by.Reason); {
	case wasDecisionWritten(err):
		item.Status = EraseDone
	case errors.Is(err, store.ErrConflict):
		return item.skipped(changed), nil
	}
	return item, err
}
