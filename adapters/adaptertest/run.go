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

	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/queue"
)

// maxParallelCases limits how many test cases run at once, so that a broker on a small machine can still respond within
// the visibility timeout.
const maxParallelCases = 8

// Run runs the conformance suite against harness. The test cases run concurrently, each in its own subtest.
func Run(t *testing.T, harness Harness) {
	t.Helper()
	if err := harness.validate(); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxParallelCases)
	for _, c := range allCases() {
		slots <- struct{}{}
		wg.Go(func() { // t.Parallel would cap concurrency at the number of CPUs.
			defer func() { <-slots }()
			t.Run(c.Name, func(t *testing.T) {
				t.Helper()
				runCase(t, c, &harness)
			})
		})
	}
	wg.Wait()
}

// runCase runs one test case. Failures are reported inside the synctest bubble, because a hung call would make synctest
// panic before it returns. Skips are reported outside the bubble, because a skip inside it counts as a pass.
func runCase(t *testing.T, c contractCase, harness *Harness) {
	t.Helper()
	var result caseResult
	test := func(t *testing.T) {
		t.Helper()
		result = c.run(t.Context(), harness)
		if err := c.compareWithKnownFailures(result, harness); err != nil {
			t.Fatal(err)
		}
	}
	if harness.FakeTime {
		synctest.Test(t, test)
	} else {
		test(t)
	}
	if len(result.problems) > 0 {
		t.Skipf("known failure: %s\n\t%s", harness.KnownFailures[c.Name].Reason, strings.Join(result.problems, "\n\t"))
	}
	if result.skipReason != "" {
		t.Skip(result.skipReason)
	}
}

// compareWithKnownFailures returns an error if the outcome differs from what Harness.KnownFailures predicts.
func (c contractCase) compareWithKnownFailures(result caseResult, harness *Harness) error {
	known, isKnown := harness.KnownFailures[c.Name]
	switch {
	case result.skipReason != "" && isKnown:
		const stale = "the case is listed as a known failure (%s) but was skipped: %s; remove it from KnownFailures"
		return c.failure(fmt.Sprintf(stale, known.Reason, result.skipReason))
	case len(result.problems) > 0 && !isKnown:
		return c.failure(result.problems...)
	case len(result.problems) == 0 && isKnown && !known.Flaky:
		const passed = "unexpected pass: the case is listed as a known failure (%s); remove it from KnownFailures"
		return c.failure(fmt.Sprintf(passed, known.Reason))
	}
	return nil
}

// A contractCase tests one guarantee of the [queue.Source] contract.
type contractCase struct {
	Name        string // short, stable identifier, used as the key in [Harness.KnownFailures]
	Description string // the guarantee under test, printed on failure

	check func(t *caseRunner)
}

// allCases returns all test cases in the order in which they are started. Which ones apply depends on the source's
// capabilities and the [Harness].
func allCases() []contractCase {
	var all []contractCase
	for _, part := range [][]contractCase{
		capabilityCases(), // These start first because they are the slowest with a real clock.
		contentCases(), sizeCases(), messageMetadataCases(), receiveCases(), visibilityCases(), settleCases(),
		cancellationCases(), notHeldCases(), crashCases(), closeCases(), shutdownCases(),
		groupCases(), deadLetterCases(),
	} {
		all = append(all, part...)
	}
	return all
}

// failure returns an error with the case's description, followed by one problem per line.
func (c contractCase) failure(problems ...string) error {
	return fmt.Errorf("%s: guarantee: %s\n\t%s", c.Name, c.Description, strings.Join(problems, "\n\t"))
}

// A Harness creates queues for the suite and describes the capabilities of the source and broker under test.
type Harness struct {
	// New creates an empty queue for one test case. ctx is canceled when the test case finishes.
	New func(ctx context.Context) (*Queue, error)

	// VisibilityTimeout is how long a received message stays hidden. Use at least one second, or three seconds without
	// FakeTime. It is required even if the broker has no visibility timeout; in that case, set it to the time that the
	// broker takes to redeliver a crashed worker's messages.
	VisibilityTimeout time.Duration
	// Resolution is the granularity of the broker's delays. A message may arrive late by up to this much. It is
	// required.
	Resolution time.Duration
	// FakeTime makes [Run] run each test case in a testing/synctest bubble and require messages to arrive on time. Set
	// it if the broker runs in the test process, to get stricter checks without any real waiting.
	FakeTime bool

	// OrderedGroups means that the queue keeps each group's messages in order.
	OrderedGroups bool
	// BinaryBodies means that bodies may be binary or empty. Otherwise they are text without control characters.
	BinaryBodies bool
	// EmptyAttributeValues means that an attribute's value may be empty.
	EmptyAttributeValues bool
	// UntypedAttributes means that the broker does not distinguish text attributes from binary ones.
	UntypedAttributes bool
	// MaxAttributes is the maximum number of attributes per message. Default 10.
	MaxAttributes int
	// MaxBodyBytes is the largest body that the broker accepts. Default 200 KiB.
	MaxBodyBytes int
	// MaxAttributeBytes is the size of the longest attribute value to test. Two such values must fit in one message.
	// Default 1 KiB.
	MaxAttributeBytes int
	// OffsetBased means that the broker stores an offset rather than individual acks, so acked messages may be
	// redelivered after a crash.
	OffsetBased bool
	// MaxPollTime is the longest that the broker takes to respond when an empty queue is polled. Close is allowed this
	// much extra time to wait for a poll in flight. With FakeTime, zero means 30 seconds. Without FakeTime, zero skips
	// the check that LastPoll advances on an idle queue.
	MaxPollTime time.Duration
	// MaxRedeliveryAge is the expected result of [queue.Capabilities].MaxRedeliveryAge.
	// Zero accepts any positive result.
	MaxRedeliveryAge time.Duration

	// KnownFailures lists, by name, the test cases that this source or its broker is known to fail. The suite still
	// runs them and reports an unexpected pass as a failure, so the list cannot go stale.
	KnownFailures map[string]KnownFailure
}

// KnownFailure describes why a test case is expected to fail.
type KnownFailure struct {
	Reason string // required; shown in the test output
	// Flaky means that the case fails only sometimes, so a pass is accepted too.
	Flaky bool
}

// A Queue gives the suite direct access to an empty queue, bypassing the source under test. Open and Send are required.
type Queue struct {
	// Open returns a new source for the queue. Each source represents a separate worker, and the suite closes it.
	Open func(ctx context.Context) (queue.Source, error)
	// Send publishes m's Group, Body and Attributes as a producer would, and returns the message's id.
	Send func(ctx context.Context, m queue.Message) (id string, err error)
	// GroupOf maps the group given to Send to the group that the source reports. If nil, they are the same.
	GroupOf func(sent string) string
	// Crash disconnects a source from the broker, as if its process had died. If Crash is nil, the suite simply stops
	// using the source and skips the cases that crash it in the middle of a call. Brokers without a visibility timeout
	// must provide Crash, because nothing else would trigger redelivery.
	Crash func(ctx context.Context, s queue.Source) error
	// Revoke makes the broker take a held message back early, as a rebalance does. It may be nil.
	Revoke func(ctx context.Context, m *queue.Message) error
	// DeadLetters lists the dead-letter queue's messages. Leave it nil if the source has no such queue.
	DeadLetters func(ctx context.Context) ([]DeadLetter, error)
	// BreakDeadLetterQueue makes the dead-letter queue reject everything from now on. It may be nil.
	BreakDeadLetterQueue func(ctx context.Context) error
}

// DeadLetter is a message in the dead-letter queue, with the metadata that the source added, such as the reason.
// Keep deadletter.AttributeSource among the message's attributes, so that the suite can copy it back to its queue.
type DeadLetter struct {
	Message    queue.Message
	Settlement queue.Settlement
}

func (h *Harness) validate() error {
	var p configcheck.Problems
	p.AddIf(h.New == nil, "New is nil: set it to a function that creates an empty queue")
	p.AddIf(h.VisibilityTimeout < time.Second, "VisibilityTimeout is %v; it must be at least one second",
		h.VisibilityTimeout)
	p.AddIf(h.Resolution <= 0, "Resolution is %v; set it to the granularity of the broker's delays", h.Resolution)
	p.AddIf(h.MaxAttributes < 0 || h.MaxBodyBytes < 0 || h.MaxAttributeBytes < 0,
		"MaxAttributes, MaxBodyBytes and MaxAttributeBytes are %d, %d and %d; "+
			"they must be positive (0 means the default)",
		h.MaxAttributes, h.MaxBodyBytes, h.MaxAttributeBytes)
	p.AddIf(h.MaxPollTime < 0, "MaxPollTime is %v; it must be positive (0 means the default)", h.MaxPollTime)
	for name, k := range h.KnownFailures {
		p.AddIf(!slices.ContainsFunc(allCases(), func(c contractCase) bool { return c.Name == name }),
			"KnownFailures lists %q, which is not a test case: use the name of a subtest of Run", name)
		p.AddIf(k.Reason == "", "KnownFailures[%q].Reason is empty; explain why the case fails", name)
	}
	if err := errors.Join(p...); err != nil {
		return fmt.Errorf("adaptertest: invalid harness: %w", err)
	}
	return nil
}

func (h *Harness) maxPollTime() time.Duration {
	if h.MaxPollTime == 0 && h.FakeTime {
		return 30 * time.Second
	}
	return h.MaxPollTime
}

func (h *Harness) maxAttributes() int { return cmp.Or(h.MaxAttributes, 10) }

func (h *Harness) maxBodyBytes() int { return cmp.Or(h.MaxBodyBytes, 200<<10) }

func (h *Harness) maxAttributeBytes() int { return cmp.Or(h.MaxAttributeBytes, 1<<10) }
