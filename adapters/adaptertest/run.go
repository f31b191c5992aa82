package adaptertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
)

// atOnce limits parallel checks, so that a broker on a small machine still answers within a visibility timeout.
const atOnce = 8

// Run checks each promise in its own subtest. The subtests run concurrently.
func Run(t *testing.T, rig Rig) {
	t.Helper()
	if err := rig.validate(); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	free := make(chan struct{}, atOnce)
	for _, p := range promises() {
		free <- struct{}{}
		wg.Go(func() { // t.Parallel would limit the overlap to the number of processors
			defer func() { <-free }()
			t.Run(p.Name, func(t *testing.T) {
				t.Helper()
				runOne(t, p, &rig)
			})
		})
	}
	wg.Wait()
}

// runOne fails inside the bubble, because a hanging call would panic before the bubble returns.
// It skips outside the bubble, because a skip inside counts as a pass.
func runOne(t *testing.T, p promise, rig *Rig) {
	t.Helper()
	var o outcome
	ask := func(t *testing.T) {
		t.Helper()
		o = p.run(t.Context(), rig)
		if err := p.verdict(o, rig); err != nil {
			t.Fatal(err)
		}
	}
	if rig.FakeTime {
		synctest.Test(t, ask)
	} else {
		ask(t)
	}
	if len(o.problems) > 0 {
		t.Skipf("known: %s\n\t%s", rig.Known[p.Name].Why, strings.Join(o.problems, "\n\t"))
	}
	if o.skipped != "" {
		t.Skip(o.skipped)
	}
}

// verdict returns an error if the outcome differs from what Rig.Known predicts.
func (p promise) verdict(o outcome, rig *Rig) error {
	known, isKnown := rig.Known[p.Name]
	switch {
	case o.skipped != "" && isKnown:
		const stale = "the rig says that it is broken (%s), but it is not asked for: %s; remove it from Known"
		return &failure{p, []string{fmt.Sprintf(stale, known.Why, o.skipped)}}
	case len(o.problems) > 0 && !isKnown:
		return &failure{p, o.problems}
	case len(o.problems) == 0 && isKnown && !known.Flaky:
		const passed = "unexpected pass: the rig says that it is broken (%s); remove it from Known"
		return &failure{p, []string{fmt.Sprintf(passed, known.Why)}}
	}
	return nil
}

// A promise is one guarantee of [queue.Source].
type promise struct {
	Name     string // short and stable; the key in [Rig.Known]
	Sentence string // the guarantee in words

	check func(t *probe)
}

// promises lists all promises in the order of checking. The source's traits and the [Rig] decide which ones apply.
func promises() []promise {
	var all []promise
	for _, part := range [][]promise{
		abilities(), // first, because they take longest on real time
		contents(), sizes(), identity(), receiving(), hiding(), settling(),
		cancelling(), losing(), crashing(), closing(), stopping(),
		groups(), deadLetters(),
	} {
		all = append(all, part...)
	}
	return all
}

// A failure reports a promise that failed, or that held although the rig lists it as broken.
type failure struct {
	Promise  promise
	Problems []string // at least one
}

// Error returns the promise's sentence, followed by one problem per line.
func (f *failure) Error() string {
	return f.Promise.Name + ": sources promise: " + f.Promise.Sentence + "\n\t" + strings.Join(f.Problems, "\n\t")
}

// A Rig makes queues for the checks, and says what its source and its broker can do.
type Rig struct {
	// New creates an empty queue for one promise. ctx ends when that promise has been checked.
	New func(ctx context.Context) (*Queue, error)

	// Visibility is how long a received message stays hidden, and so how soon a dead worker's messages return. The
	// checks need at least one second, or three on real time. It is required even if the broker has no such timeout.
	Visibility time.Duration
	// Grain is the unit in which the broker counts delays, so a message may come this much late. It is required.
	Grain time.Duration
	// FakeTime makes [Run] check each promise in a testing/synctest bubble, where messages must arrive on time.
	// Set it if the broker runs in the test's process: the checks are then stricter, and need no real waiting.
	FakeTime bool

	// Groups means that the queue keeps each group's messages in order.
	Groups bool
	// AnyBytes means that bodies may be binary or empty. Otherwise they are text without control characters.
	AnyBytes bool
	// EmptyValues means that an attribute's value may be empty.
	EmptyValues bool
	// Untyped means that the broker does not distinguish text attributes from binary ones.
	Untyped bool
	// Attributes is the most attributes that a message can have. Default 10.
	Attributes int
	// BodyBytes is the largest body that the broker accepts. Default 200 KiB.
	BodyBytes int
	// ValueBytes is the longest attribute value that fits twice into one message. Default 1 KiB.
	ValueBytes int
	// ByPosition means that the broker stores an offset instead of acks. A crash may then bring acked messages back.
	ByPosition bool
	// PollTime is the longest time that the broker takes to answer a poll of an empty queue.
	// Zero means 30 seconds on fake time. On real time, zero skips the check of an idle queue's LastPoll.
	// Close may take this much longer than other calls, to wait for a poll.
	PollTime time.Duration
	// MaxRedelivery is the expected result of [queue.Traits].MaxRedelivery. Zero accepts any positive result.
	MaxRedelivery time.Duration

	// Known names the promises that this source or its broker is known to break.
	// The suite still checks them and fails if they hold, so the list cannot go stale.
	Known map[string]Known
}

// Known says why a promise is broken.
type Known struct {
	Why string // required; printed
	// Flaky means that the promise breaks only sometimes, so a pass is accepted too.
	Flaky bool
}

// A Queue gives the suite access to an empty queue from outside the source. Open and Send are required.
type Queue struct {
	// Open returns a new source on the queue, as another worker would get. The suite closes it.
	Open func(ctx context.Context) (queue.Source, error)
	// Send publishes m's Group, Body and Attributes as a producer would, and returns the message's id.
	Send func(ctx context.Context, m queue.Message) (id string, err error)
	// GroupOf maps the group given to Send to the group that the source reports. If nil, they are the same.
	GroupOf func(sent string) string
	// Crash cuts a source off from the broker, as if its process had died.
	// If Crash is nil, the suite just stops using the source, and skips crashes in the middle of a call.
	// A broker without a visibility timeout needs it, because nothing else brings the messages back.
	Crash func(ctx context.Context, s queue.Source) error
	// Revoke makes the broker take a held message back early, as a rebalance does. It may be nil.
	Revoke func(ctx context.Context, m *queue.Message) error
	// DeadLetters lists the dead-letter queue's messages. Leave it nil if the source has no such queue.
	DeadLetters func(ctx context.Context) ([]Dead, error)
	// BreakDeadLetters makes the dead-letter queue refuse everything from now on. It may be nil.
	BreakDeadLetters func(ctx context.Context) error
}

// Dead is a message in the dead-letter queue, with the reason and the identity that it carries.
type Dead struct {
	Message queue.Message
	Letter  queue.Disposal
}

func (r *Rig) validate() error {
	var p setting.Problems
	p.If(r.New == nil, "New is nil: give it a function that makes an empty queue")
	p.If(r.Visibility < time.Second, "Visibility is %v; the checks need a second at least", r.Visibility)
	p.If(r.Grain <= 0, "Grain is %v; name the unit in which the broker counts delays", r.Grain)
	p.If(r.Attributes < 0 || r.BodyBytes < 0 || r.ValueBytes < 0,
		"Attributes, BodyBytes and ValueBytes are %d, %d and %d; they must be positive (0 means the default)",
		r.Attributes, r.BodyBytes, r.ValueBytes)
	p.If(r.PollTime < 0, "PollTime is %v; it must be positive (0 means the default)", r.PollTime)
	for name, k := range r.Known {
		p.If(!slices.ContainsFunc(promises(), func(p promise) bool { return p.Name == name }),
			"Known lists %q, which is not a promise: use the name of a subtest of Run", name)
		p.If(k.Why == "", "it does not say why %q is broken: set Why", name)
	}
	if err := errors.Join(p...); err != nil {
		return fmt.Errorf("adaptertest: the rig: %w", err)
	}
	return nil
}

func (r *Rig) pollTime() time.Duration {
	if r.PollTime == 0 && r.FakeTime {
		return 30 * time.Second
	}
	return r.PollTime
}

func (r *Rig) attributes() int { return cmp.Or(r.Attributes, 10) }

func (r *Rig) bodyBytes() int { return cmp.Or(r.BodyBytes, 200<<10) }

func (r *Rig) valueBytes() int { return cmp.Or(r.ValueBytes, 1<<10) }
