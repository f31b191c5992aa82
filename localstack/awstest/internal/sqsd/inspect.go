package sqsd

import "time"

// Message is a snapshot of one queued message.
type Message struct {
	ID, Body          string
	Attributes        map[string]string // binary values as base64
	SentAt, VisibleAt time.Time
	Receives          int
	InFlight          bool
	Group             string // MessageGroupId
	DeadLetterOf      string // ARN of the queue that dead-lettered it
}

// Messages returns a snapshot of a queue in arrival order, or nil if there is no such queue.
func (s *Server) Messages(name string) []Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[name]
	if q == nil {
		return nil
	}
	out := []Message{}
	for _, m := range q.all(time.Now()) {
		attrs := map[string]string{}
		for n, v := range m.attributes {
			attrs[n] = v.text()
		}
		out = append(out, Message{
			ID: m.id, Body: m.body, Attributes: attrs, SentAt: m.sent, VisibleAt: m.visible, Receives: m.receives,
			InFlight: m.flying, Group: m.group, DeadLetterOf: m.source,
		})
	}
	return out
}
