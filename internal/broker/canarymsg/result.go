package canarymsg

import (
	"fmt"
	"time"
)

// An ArrivalReport is what a worker saw of a canary: a test message that shows whether the idempotency key and the
// other attributes survive the way from producer to worker. The report holds the names of attributes, but none of their
// values.
type ArrivalReport struct {
	Operation    string     `json:"operation"` // the worker's
	Type         FieldCheck `json:"type"`      // the attribute that names the operation
	Key          FieldCheck `json:"key"`
	Tenant       FieldCheck `json:"tenant"`
	CreatedAt    FieldCheck `json:"created_at"`
	Attributes   []string   `json:"attributes"`  // the first 100 names
	HasGroup     bool       `json:"group"`       // It came in a message group.
	SentAt       time.Time  `json:"sent_at"`     // by the broker's clock; zero if unknown
	ReceivedAt   time.Time  `json:"received_at"` // by the worker's clock
	ReceiveCount int        `json:"receives"`    // the number of deliveries; 0 if unknown

	// Routes lists the worker's operations, if it routes messages to different handlers by their type.
	Routes []string `json:"routes,omitempty"`
	// Types gives the operation of each type, unless the worker has its own RoutingKey.
	Types map[string]string `json:"types,omitempty"`
}

// ServedOperations returns the worker's operations.
func (r ArrivalReport) ServedOperations() []string {
	if len(r.Routes) == 0 {
		return []string{r.Operation}
	}
	return r.Routes
}

// A FieldCheck describes the arrival of the type, the key, the tenant or the time.
type FieldCheck struct {
	State     FieldStatus
	Attribute string // where the worker looks for it, if it does
	Detail    string // an explanation for operators
}

// A FieldStatus says how a value arrived.
type FieldStatus string

// Only Equal and Unused are good.
const (
	Equal   FieldStatus = "equal"
	Unused  FieldStatus = "unused"  // The worker does not need it.
	Missing FieldStatus = "missing" // stripped, or sent under another name
	Changed FieldStatus = "changed"
	Ignored FieldStatus = "ignored" // sent, but the worker does not use it
)

// OK reports whether everything arrived as it was sent.
func (r ArrivalReport) OK() bool {
	return r.Key.ok() && r.Tenant.ok() && r.CreatedAt.ok() && r.Type.ok()
}

func (c FieldCheck) ok() bool { return c.State == Equal || c.State == Unused }

// String returns a report of several lines.
func (r ArrivalReport) String() string {
	outcome := "all arrived"
	if !r.OK() {
		outcome = "not all arrived as it was sent"
	}
	s := fmt.Sprintf("canary for %q: %s\n  key: %s\n  tenant: %s\n  time: %s\n  attributes that arrived: %q\n",
		r.Operation, outcome, r.Key.text(), r.Tenant.text(), r.CreatedAt.text(), r.Attributes)
	s += fmt.Sprintf("  operation's name: %s\n  the worker serves: %q\n", r.Type.text(), r.ServedOperations())
	if !r.SentAt.IsZero() {
		s += fmt.Sprintf("  from the broker to the worker: %v\n", r.ReceivedAt.Sub(r.SentAt).Round(time.Millisecond))
	}
	return s
}

func (c FieldCheck) text() string {
	s := string(c.State)
	if c.Attribute != "" {
		s += " (attribute " + c.Attribute + ")"
	}
	if c.Detail != "" {
		s += ": " + c.Detail
	}
	return s
}
