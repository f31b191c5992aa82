package sched

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// play runs the commands in one block of a script and returns their output.
func (h *harness) play(commands string) []string {
	h.printed = nil
	for line := range strings.Lines(commands) {
		if words := strings.Fields(line); words[0] != "#" {
			h.do(words[0], h.parse(words[1:]))
		}
	}
	return h.printed
}

// do runs one command. An entry is named by its tenant followed by a number, and a1-5 is short for a1 through a5.
//
//	config [slots=2] [tenants] [operations] [shared] [limit=5] [max-parked=3] [parked-bytes=100] [max-partial=2]
//	       [pdf-slots=1]
//	                     creates a new scheduler
//	add NAMES [receives=2] [size=10] [retention=5m] [age=2m] [lane=g] [operation=pay]
//	start                starts every entry that is allowed to start
//	finish NAMES OUTCOME [delay=1s] [retry-after=1m] [partial] [unsettled]
//	                     finishes entries, and removes them unless delay or unsettled is given
//	hang NAMES
//	drop NAMES           settles and removes entries, as if their messages were lost
//	wait TIME [store-is-slow] [unsettled]
//	                     advances the clock without starting any entries
//	suspend, resume      begin and end a store outage
//	advance              calls ProcessDueTimers even if no wake-up is due
//	run TIME TENANT=OUTCOME... [takes=10ms] [order]
//	                     runs entries for TIME, finishing each with its tenant's OUTCOME, and prints the start counts
//	spare NAMES          prints whether their lanes can spare a receive
//	slowed               prints whether the unnamed operation is throttled
//	queues, pools        print the ready queues, and the entries by pool
//	capacity             prints the free capacity
func (h *harness) do(verb string, a arguments) {
	h.unsettled, h.storeIsSlow = a.has("unsettled"), a.has("store-is-slow")
	switch verb {
	case "config":
		h.configure(a.config())
	case "add":
		for _, name := range a.names {
			scope := OperationTenantScope{Operation: a.text["operation"], Tenant: tenantOf(name)}
			h.add(&Entry{
				UserData: name, Scope: scope, ReceiveCount: a.number("receives", 1), Size: a.number("size", 1),
				Retention: a.duration("retention", 0), Age: a.duration("age", 0),
			},
				a.text["lane"])
		}
	case "start":
		h.print("started: %s", ranges(h.startAll()))
	case "finish":
		h.each(a.names, func(e *Entry) { h.finish(e, a.result()) })
	case "hang":
		h.each(a.names, h.hang)
	case "drop":
		h.each(a.names, h.drop)
	case "wait":
		h.waitUntil(h.now.Add(a.duration("", 0)))
	case "suspend":
		h.s.NoteStartsSuspended()
	case "resume":
		h.s.NoteStartsResumed(h.now)
	case "advance":
		h.s.scheduleWake(h.now)
		h.advance()
	case "run":
		h.runFor(a)
	case "queues":
		h.printQueues()
	case "pools":
		h.printPools()
	case "spare":
		h.each(a.names, func(e *Entry) {
			h.print("%v can spare a receive: %t", e.UserData, h.s.LaneHasSpareReceives(e))
		})
	case "slowed":
		h.print("slowed: %t", !h.s.UnknownThrottleSince("", h.now).IsZero())
	case "capacity":
		h.print("capacity: %d", h.s.ReceiveCapacity(h.now))
	default:
		h.t.Fatalf("unknown command %q", verb)
	}
}

func (h *harness) each(names []string, f func(*Entry)) {
	for _, name := range names {
		i := slices.IndexFunc(h.s.entries, func(e *Entry) bool { return e.UserData == name })
		if i < 0 {
			h.t.Fatalf("the scheduler has no entry named %s", name)
		}
		f(h.s.entries[i])
	}
}

func (h *harness) print(format string, args ...any) {
	h.printed = append(h.printed, fmt.Sprintf(format, args...))
}

// runFor implements the run command. An unavailable entry is retried locally after a second; any other is removed.
func (h *harness) runFor(a arguments) {
	var order []string
	starts := map[string]int{}
	h.run(a.duration("", 0), func(e *Entry) (time.Duration, RunResult) {
		order = append(order, nameOf(e))
		starts[queueName(e.readyQueue)]++
		r := RunResult{Outcome: outcomes[a.text[e.Scope.Tenant]]}
		if r.Outcome == Unavailable {
			r.RetryLocally, r.Delay = true, time.Second
		}
		return a.duration("takes", 10*time.Millisecond), r
	})
	if a.has("order") {
		h.print("started: %s", ranges(order))
		return
	}
	for _, name := range slices.Sorted(maps.Keys(starts)) {
		h.print("%s: %d started", name, starts[name])
	}
}

func queueName(q *readyQueue) string {
	if q.isRetryQueue() {
		return q.scope.name.Tenant + " retries"
	}
	return q.scope.name.Tenant + " first"
}

func (h *harness) printQueues() {
	var rows []string
	for _, scope := range h.s.scopes {
		for _, q := range []*readyQueue{&scope.firstTries, &scope.retries} {
			rows = append(rows, fmt.Sprintf("%s: credit %d, trial interval %v, %d ready",
				queueName(q), q.credit, q.trialInterval.Round(time.Millisecond), len(q.ready)))
		}
	}
	slices.Sort(rows)
	h.printed = append(h.printed, rows...)
}

func (h *harness) printPools() {
	groups := map[string][]string{}
	for _, e := range h.s.entries {
		group := fmt.Sprint(e.state, ", ", e.pool)
		if e.state == Running && e.FailsWhileOthersSucceed() {
			group += ", failing alone"
		}
		groups[group] = append(groups[group], nameOf(e))
	}
	for _, group := range slices.Sorted(maps.Keys(groups)) {
		slices.SortFunc(groups[group], func(a, b string) int {
			return cmp.Or(cmp.Compare(tenantOf(a), tenantOf(b)), numberOf(a)-numberOf(b))
		})
		h.print("%s: %s", group, ranges(groups[group]))
	}
}

var outcomes = map[string]RunOutcome{
	"neutral": Neutral, "succeeded": Succeeded, "failed": Failed, "unavailable": Unavailable, "unknown": Unknown,
}

// arguments holds the parsed arguments of a command. A positional duration is stored under the key "".
type arguments struct {
	w     *harness
	names []string
	text  map[string]string
}

func (h *harness) parse(words []string) arguments {
	a := arguments{w: h, text: map[string]string{}}
	for _, word := range words {
		name, value, named := strings.Cut(word, "=")
		switch {
		case named, !strings.ContainsAny(word, digits):
			a.text[name] = value
		case strings.ContainsAny(word[:1], digits):
			a.text[""] = word
		default:
			first, last, _ := strings.Cut(word, "-")
			for n := numberOf(first); n <= numberOf(cmp.Or(last, first)); n++ {
				a.names = append(a.names, fmt.Sprint(tenantOf(first), n))
			}
		}
	}
	return a
}

func (a arguments) has(name string) bool {
	_, ok := a.text[name]
	return ok
}

func (a arguments) number(name string, otherwise int) int {
	n, err := strconv.Atoi(cmp.Or(a.text[name], strconv.Itoa(otherwise)))
	if err != nil {
		a.w.t.Fatal(err)
	}
	return n
}

func (a arguments) duration(name string, otherwise time.Duration) time.Duration {
	d, err := time.ParseDuration(cmp.Or(a.text[name], otherwise.String()))
	if err != nil {
		a.w.t.Fatal(err)
	}
	return d
}

func (a arguments) config() Config {
	cfg := Config{
		Slots: a.number("slots", 2), MaxPartial: a.number("max-partial", 0), MaxReceives: a.number("limit", 0),
		MultiTenant: a.has("tenants"), MultiOperation: a.has("operations"), SharedQueue: a.has("shared"),
	}
	cfg.SlotsByOperation = map[string]int{"pdf": a.number("pdf-slots", 0)}
	if a.has("max-parked") {
		cfg.MaxParked = MessageCountAndBytes{Messages: a.number("max-parked", 0), Bytes: a.number("parked-bytes", 1000)}
	}
	return cfg
}

func (a arguments) result() RunResult {
	r := RunResult{
		RetryLocally: a.has("delay"), Delay: a.duration("delay", 0),
		RetryAfter: a.duration("retry-after", 0), Partial: a.has("partial"), Park: a.has("park"),
	}
	for name, outcome := range outcomes {
		if a.has(name) {
			r.Outcome = outcome
		}
	}
	return r
}

const digits = "0123456789"

func nameOf(e *Entry) string      { return fmt.Sprint(e.UserData) }
func tenantOf(name string) string { return strings.TrimRight(name, digits) }

func numberOf(name string) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(name, tenantOf(name)))
	return n
}

// ranges joins names and collapses consecutive ones, so that "a1 a2 a3" becomes "a1-3".
func ranges(names []string) string {
	var words []string
	for len(names) > 0 {
		first, n := names[0], 1
		for n < len(names) && names[n] == fmt.Sprint(tenantOf(first), numberOf(first)+n) {
			n++
		}
		if n > 1 {
			first += fmt.Sprint("-", numberOf(first)+n-1)
		}
		words, names = append(words, first), names[n:]
	}
	return cmp.Or(strings.Join(words, " "), "nothing")
}
