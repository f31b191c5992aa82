// Package killpoint kills its process with SIGKILL at a chosen point of a worker's flow, to test recovery.
//
// The points are in wrappers around a worker's parts, so the library knows nothing of them. Name one in the environment
// variable CLAIMONCE_KILL_AT, or its third occurrence as name:3.
package killpoint

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
)

// Env is the name of the environment variable.
const Env = "CLAIMONCE_KILL_AT"

// Point is a point of the flow of one message.
type Point int

// The points are in flow order; the last three belong to the reconciler. "After" means that a call took effect but its
// caller dies before it learns so.
const (
	BeforeClaim Point = iota + 1
	AfterClaim
	BeforeHandler
	BeforeStepStart
	BeforeEffect
	AfterEffect
	BeforeCompletion
	AfterCompletion
	BeforeOutboxSend
	AfterOutboxSend
	BeforeAck
	AfterAck
	BeforeLookup
	BeforeResolution
	AfterResolution
	none
)

var names = [none]string{ //nolint:gochecknoglobals // a table
	"none", "before-claim", "after-claim", "before-handler", "before-step-start",
	"before-effect", "after-effect", "before-completion",
	"after-completion", "before-outbox-send", "after-outbox-send", "before-ack",
	"after-ack", "before-lookup", "before-resolution", "after-resolution",
}

// String is the point's name.
func (p Point) String() string {
	if p <= 0 || p >= none {
		return names[0]
	}
	return names[p]
}

// All lists the points in their order.
func All() []Point {
	var all []Point
	for p := Point(1); p < none; p++ {
		all = append(all, p)
	}
	return all
}

// Killer waits for its point. The nil Killer never kills.
type Killer struct {
	killPoint Point

	mu            sync.Mutex
	remainingHits int                     // how often the point must still be reached
	owners        map[string]stepProgress // of the attempts that this process has claimed
}

// FromEnv returns a Killer for the point named in [Env], or nil if it names none.
func FromEnv() (*Killer, error) {
	value := os.Getenv(Env)
	if value == "" {
		return nil, nil
	}
	return parseKillPoint(value)
}

func parseKillPoint(value string) (*Killer, error) {
	name, count, counted := strings.Cut(value, ":")
	n := 1
	if counted {
		var err error
		if n, err = strconv.Atoi(count); err != nil || n < 1 {
			return nil, fmt.Errorf("%s=%s: %q is no count; write for example before-ack:2", Env, value, count)
		}
	}
	for _, p := range All() {
		if p.String() == name {
			return &Killer{killPoint: p, remainingHits: n, owners: map[string]stepProgress{}}, nil
		}
	}
	return nil, fmt.Errorf("%s=%s: no such point; there are %s", Env, value, strings.Join(names[1:], " "))
}

// KillIfAt ends the process if this is the point.
func (k *Killer) KillIfAt(p Point) {
	if k == nil || p != k.killPoint {
		return
	}
	k.mu.Lock()
	k.remainingHits--
	dies := k.remainingHits == 0
	k.mu.Unlock()
	if dies {
		killOwnProcess()
	}
}

// killOwnProcess kills the process, with SIGKILL on Unix. It does not return.
func killOwnProcess() {
	self, err := os.FindProcess(os.Getpid())
	if err == nil {
		err = self.Kill()
	}
	if err != nil { // the process must not survive
		panic(fmt.Sprintf("%s: the process cannot kill itself: %v", Env, err))
	}
	select {} // the signal is on its way
}
