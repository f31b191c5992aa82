package workertest

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// MessagesInGroup returns one message per ID, all in the given message group.
func MessagesInGroup(group string, ids ...string) []queue.Message {
	var ms []queue.Message
	for _, id := range ids {
		ms = append(ms, WithMessageGroup(group, NewMessage(id, `{"amount":1}`)))
	}
	return ms
}

// TenantMessage returns a message with its Tenant attribute set.
func TenantMessage(tenant, key string) queue.Message {
	m := NewMessage(key, `{"amount":1}`)
	m.Attributes = append(m.Attributes, MessageAttribute("Tenant", tenant))
	return m
}

// DeadLetter is a message that the worker has dead-lettered.
type DeadLetter struct {
	id   string
	Body string
	queue.Settlement
	dlqmeta.OperationHistory
}

// parseHistory decodes the JSON summary of an operation that a worker attaches to a dead letter.
func parseHistory(text string) dlqmeta.OperationHistory {
	var h struct {
		dlqmeta.OperationHistory
		State         string
		UnknownEffect string    `json:"unknown_step"`
		Steps         string    `json:"finished"`
		Advice        string    `json:"redrive"`
		First         time.Time `json:"first_attempt_at"`
	}
	if err := json.Unmarshal([]byte(text), &h); err != nil {
		panic(err)
	}
	h.FirstAttemptAt = h.First
	h.UnknownStep = h.UnknownEffect
	h.CompletedSteps = h.Steps
	h.RedriveAdvice = h.Advice
	h.OperationHistory.State = rules.State(h.State)
	return h.OperationHistory
}

// NewMessage returns a message with a key and a JSON body.
func NewMessage(key, body string) queue.Message {
	return queue.Message{
		ID: "m-" + key, Attributes: []queue.Attribute{MessageAttribute(queue.DefaultKeyAttribute, key)},
		Body: []byte(body),
	}
}

// MessageAttribute returns a message attribute with the given name and value.
func MessageAttribute(name, value string) queue.Attribute {
	return queue.Attribute{Name: name, Value: []byte(value)}
}

// WithMessageGroup returns a copy of m that belongs to the given message group.
func WithMessageGroup(group string, m queue.Message) queue.Message {
	m.Group = group
	return m
}

// AttributeReplacer returns a function that replaces a message's attributes.
func AttributeReplacer(as ...queue.Attribute) func(*queue.Message) {
	return func(m *queue.Message) { m.Attributes = as }
}

// Sensitive values that must never appear in a log, error or event.
const (
	SecretKey  = "jane@example.com-4242"
	SecretCard = "4000056655665556" // too long to appear by chance in a goroutine ID, address or hash
)

// SecretBody is a body that contains [SecretCard].
const SecretBody = `{"amount":1,"card":"` + SecretCard + `"}`

// SendMany sends n messages with the keys prefix0, prefix1 and so on. If Config.Tenant is set, it also uses prefix as
// their tenant.
func (h *Harness) SendMany(prefix string, n int) {
	for i := range n {
		if key := fmt.Sprint(prefix, i); reflect.ValueOf(h.Config.Tenant).IsZero() {
			h.Queue.Send(NewMessage(key, `{"amount":1}`))
		} else {
			h.Queue.Send(TenantMessage(prefix, key))
		}
	}
}

// A RecordingSender is a fake outbox sender that records the batches it is given. Set Fail to inject errors.
type RecordingSender struct {
	mu    sync.Mutex
	Sent  []store.OutboxBatch
	Calls int
	Fail  func(call int) error // runs before each send
}

// Send implements [store.Sender].
func (s *RecordingSender) Send(_ context.Context, batch store.OutboxBatch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Calls++
	if s.Fail != nil {
		if err := s.Fail(s.Calls); err != nil {
			return err
		}
	}
	s.Sent = append(s.Sent, batch)
	return nil
}

// SentBatches returns all sent batches.
func (s *RecordingSender) SentBatches() []store.OutboxBatch {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.Sent)
}

// SentIDs returns the ids of all sent messages, in order.
func (s *RecordingSender) SentIDs() (ids []string) {
	for _, batch := range s.SentBatches() {
		for _, m := range batch.Messages {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// ReplyingHandler is a handler that sends one outbox message.
func ReplyingHandler(ctx context.Context, op *dedupe.Operation, _ OrderPayload) (string, error) {
	return "done", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "replies", Body: []byte("paid")})
}
