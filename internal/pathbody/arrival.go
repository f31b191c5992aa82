package pathbody

import (
	"fmt"
	"time"
)

// An Arrival is what a worker saw of a check. It holds the names of attributes, but none of their values.
type Arrival struct {
	Operation  string    `json:"operation"` // the worker's
	Type       Value     `json:"type"`      // the attribute that names the operation
	Key        Value     `json:"key"`
	Tenant     Value     `json:"tenant"`
	CreatedAt  Value     `json:"created_at"`
	Attributes []string  `json:"attributes"`  // the first 100 names
	Group      bool      `json:"group"`       // It came in a message group.
	SentAt     time.Time `json:"sent_at"`     // by the broker's clock; zero if unknown
	ReceivedAt time.Time `json:"received_at"` // by the worker's clock
	Receives   int       `json:"receives"`    // the number of deliveries; 0 if unknown

	// Routes are the operations of the worker's routes. A worker without routes has none.
	Routes []string `json:"routes,omitempty"`
	// Types gives the operation of each type, unless the worker has its own RoutingKey.
	Types map[string]string `json:"types,omitempty"`
}

// Serves returns the worker's operations.
func (a Arrival) Serves() []string {
	if len(a.Routes) == 0 {
		return []string{a.Operation}
	}
	return a.Routes
}

// A Value describes the arrival of the type, the key, the tenant or the time.
type Value struct {
	State     State
	Attribute string // where the worker looks for it, if it does
	Detail    string // an explanation for people
}

// A State says how a value arrived.
type State string

// Only Equal and Unused are good.
const (
	Equal   State = "equal"
	Unused  State = "unused"  // The worker does not need it.
	Missing State = "missing" // stripped, or sent under another name
	Changed State = "changed"
	Ignored State = "ignored" // sent, but the worker does not use it
)

// OK reports whether everything arrived as it was sent.
func (a Arrival) OK() bool {
	return a.Key.good() && a.Tenant.good() && a.CreatedAt.good() && a.Type.good()
}

func (v Value) good() bool { return v.State == Equal || v.State == Unused }

// String returns a report of several lines.
func (a Arrival) String() string {
	verdict := "all arrived"
	if !a.OK() {
		verdict = "not all arrived as it was sent"
	}
	s := fmt.Sprintf("path check of %q: %s\n  key: %s\n  tenant: %s\n  time: %s\n  attributes that arrived: %q\n",
		a.Operation, verdict, a.Key.text(), a.Tenant.text(), a.CreatedAt.text(), a.Attributes)
	s += fmt.Sprintf("  operation's name: %s\n  the worker serves: %q\n", a.Type.text(), a.Serves())
	if !a.SentAt.IsZero() {
		s += fmt.Sprintf("  from the broker to the worker: %v\n", a.ReceivedAt.Sub(a.SentAt).Round(time.Millisecond))
	}
	return s
}

func (v Value) text() string {
	s := string(v.State)
	if v.Attribute != "" {
		s += " (attribute " + v.Attribute + ")"
	}
	if v.Detail != "" {
		s += ": " + v.Detail
	}
	return s
}
