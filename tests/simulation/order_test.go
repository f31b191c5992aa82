package simulation_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
)

// An order is the payment request that a message carries.
type order struct {
	key    string // the operation's idempotency key
	amount int    // distinguishes one request from another
	fate   string // how the provider responds; see fakebank.Payment
}

// A deadLetter is an order that ended up in the dead-letter queue.
type deadLetter struct {
	order

	reason string
}

type content struct {
	Amount int    `json:"amount"`
	Fate   string `json:"fate"`
}

// Labels returns the labels to store with the claim.
func (c content) Labels() map[string]string {
	return map[string]string{"amount": strconv.Itoa(c.Amount)}
}

// declines reports whether the provider declines at least one request for the payment.
func (o order) declines() bool { return o.fate == "declined" || o.fate == "poor" }

func (o order) body() string {
	b, _ := json.Marshal(content{o.amount, o.fate}) //nolint:errchkjson // An int and a string always marshal.
	return string(b)
}

func orderOf(key, body string) order {
	var c content
	_ = json.Unmarshal([]byte(body), &c) // The simulation sends only valid JSON.
	return order{key, c.Amount, c.Fate}
}

// A demand describes one operation and the schedule of the messages that request it.
type demand struct {
	order

	copies     []time.Duration // when each copy of the message is sent
	conflictAt time.Duration   // when the same key is sent with a different amount, or 0 for never
}

const (
	operations = 12
	burst      = time.Minute // Send times are rounded to this so that workers get several messages at once.
)

// demands generates the random workload before the simulation starts.
func demands(d *dice, r row, during time.Duration) (all []demand) {
	fates := []string{"fine", "fine", "fine", "fine", "down", "lost", "late", "poor", "declined", "timeout"}
	// Omit "timeout" for this configuration, where the worker would keep paying without ever getting a response.
	if r.recovery == atLeastOnce && r.kind == fakebank.IgnoresKeys {
		fates = fates[:len(fates)-1]
	}
	for i := range operations {
		c := d.about(fmt.Sprint("demand ", i))
		w := demand{order: order{fmt.Sprint("op-", i+10), 100 + i, fates[c.IntN(len(fates))]}}
		for range 1 + c.IntN(3) {
			w.copies = append(w.copies, c.upTo(during).Truncate(burst))
		}
		if c.one(4) {
			w.conflictAt = c.upTo(during).Truncate(burst) + 1
		}
		all = append(all, w)
	}
	return all
}

func (o order) other() order {
	o.amount += 1000
	return o
}

// produce sends the scheduled messages, retrying each until the broker confirms it. A lost response therefore results
// in an extra copy.
func (s *simulation) produce(p *process, all []demand) {
	send := func(o order, at time.Duration) {
		s.all.Go(func() {
			<-time.After(at)
			s.send(p, o)
		})
	}
	for _, d := range all {
		for _, at := range d.copies {
			send(d.order, at)
		}
		if d.conflictAt > 0 {
			send(d.other(), d.conflictAt)
		}
	}
}

func (s *simulation) send(p *process, o order) {
	for {
		err := s.transport.send(context.Background(), p, o)
		if err == nil {
			s.count(tally{asked: 1})
			s.note(p.name, o.key, "is requested with amount %d (%s)", o.amount, o.fate)
			return
		}
		s.note(p.name, o.key, "send with amount %d was not confirmed; retrying", o.amount)
		<-time.After(time.Second)
	}
}
