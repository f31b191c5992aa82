package dynamo

import (
	"cmp"
	"slices"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
)

// This file encodes and decodes a record's steps. A step is one side effect of a handler, such as a call to a bank. Its
// state is stored so that a retry can skip the steps that have completed.

// Members of the attribute steps. Each is a list with one element for each step, because DynamoDB bills a name every
// time it occurs. That keeps a record with five steps and its labels below 1 KiB.
//
// An unset value is NULL. A list without any value is left out. Here, reserve is completed and pay is started:
//
//	{"name": ["reserve", "pay"], "started_at": [1796126400123, 1796126400456], "provider_id": ["hold_1", null]}
const (
	stepAttrName          = "name"           // S, never NULL, so this list gives the number of steps
	stepAttrStartedAt     = "started_at"     // N
	stepAttrState         = "state"          // S, store.StepState.String; unset if it is the impliedStepState
	stepAttrProviderID    = "provider_id"    // S
	stepAttrDeclineReason = "decline_reason" // S
	stepAttrEpoch         = "epoch"          // N
)

// impliedStepState is the state of a step that stores none. Most operations therefore need no list of states.
func impliedStepState(providerID string) store.StepState {
	if providerID != "" {
		return store.StepCompleted
	}
	return store.StepStarted
}

func (e *itemEncoder) putSteps(steps []store.Step) {
	if steps == nil {
		return
	}
	lists := item{}
	null := []types.AttributeValue{&types.AttributeValueMemberNULL{Value: true}}
	one := itemEncoder{item: item{}}
	for i, step := range steps {
		clear(one.item)
		one.putStep(step)
		for member, value := range one.item {
			list, ok := lists[member].(*types.AttributeValueMemberL)
			if !ok {
				list = &types.AttributeValueMemberL{Value: slices.Repeat(null, len(steps))}
				lists[member] = list
			}
			list.Value[i] = value
		}
	}
	e.item[attrSteps] = &types.AttributeValueMemberM{Value: lists}
}

func (e *itemEncoder) putStep(step store.Step) {
	e.item[stepAttrName] = stringOrBinaryValue(step.Name)
	e.putUnixMillis(stepAttrStartedAt, step.StartedAt)
	if step.State != impliedStepState(step.ProviderID) {
		e.putText(stepAttrState, step.State.String())
	}
	e.putText(stepAttrProviderID, step.ProviderID)
	e.putText(stepAttrDeclineReason, step.DeclineReason)
	e.putNumberIfNonzero(stepAttrEpoch, int64(step.Epoch))
}

func (d *itemDecoder) readSteps() []store.Step {
	v, ok := d.item[attrSteps]
	if !ok {
		return nil
	}
	items, ok := splitStepsAttribute(v)
	if !ok {
		d.noteBadAttribute(attrSteps, "is not a map of lists with one element for each name")
		return nil
	}
	steps := make([]store.Step, len(items))
	for i, it := range items {
		in := &itemDecoder{item: it}
		steps[i] = in.readStep()
		if d.propagateError(attrSteps, in) {
			return nil
		}
	}
	return steps
}

// splitStepsAttribute turns the attribute steps into one item for each step. It rejects lists of different lengths,
// because a step could then get the provider id of another, and count as completed.
func splitStepsAttribute(v types.AttributeValue) (steps []item, ok bool) {
	lists, ok := v.(*types.AttributeValueMemberM)
	if !ok {
		return nil, false
	}
	if names, ok := lists.Value[stepAttrName].(*types.AttributeValueMemberL); ok {
		for range names.Value {
			steps = append(steps, item{})
		}
	}
	for member, v := range lists.Value {
		list, ok := v.(*types.AttributeValueMemberL)
		if !ok || len(list.Value) != len(steps) {
			return nil, false
		}
		for i, value := range list.Value {
			if _, unset := value.(*types.AttributeValueMemberNULL); !unset {
				steps[i][member] = value
			}
		}
	}
	return steps, true
}

func (d *itemDecoder) readStep() store.Step {
	providerID := d.readText(stepAttrProviderID)
	state, known := store.ParseStepState(cmp.Or(d.readText(stepAttrState), impliedStepState(providerID).String()))
	if !known {
		d.noteBadAttribute(stepAttrState, "is not a known state")
	}
	return store.Step{
		Name:          d.readText(stepAttrName),
		StartedAt:     d.readUnixMillis(stepAttrStartedAt),
		State:         state,
		ProviderID:    providerID,
		DeclineReason: d.readText(stepAttrDeclineReason),
		Epoch:         int(d.readNumber(stepAttrEpoch)),
	}
}
