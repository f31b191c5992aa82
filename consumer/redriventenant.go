package consumer

import (
	"errors"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// wasRedrivenForOtherTenant reports whether an operator redrove the message for a tenant that is not its own. The tools
// have to guess the tenant of a dead letter that SQS moved, and two tenants can use the same key.
func (t *deliveryTask) wasRedrivenForOtherTenant() bool {
	if t.Message.Identity == "" { // Only a redriven message has one, so the others need no parsing.
		return false
	}
	assumed := dlqmeta.ParseIdentity(t.Message.Identity).RedrivenFor
	return assumed != "" && assumed != t.Event.Key.Tenant
}

// deadLetterForOtherTenant returns the message to the dead-letter queue, where it now shows its real tenant. The detail
// does not name the assumed tenant, because the real one may read it in its own console.
func (t *deliveryTask) deadLetterForOtherTenant() queue.Settlement {
	err := errors.New("the message was redriven for another tenant; " + dlqmeta.RedriveAdvice(deadletter.OtherTenant))
	return t.loadRecordAndDeadLetter(deadletter.OtherTenant, err)
}
