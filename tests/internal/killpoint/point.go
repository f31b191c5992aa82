// Package killpoint tests crash recovery by killing the current process with SIGKILL at a chosen point in message
// processing.
//
// Kill points are implemented by wrapping a worker's dependencies, so the library itself needs no hooks. To select one,
// set the environment variable CLAIMONCE_KILL_AT to its name. Use name:3 to kill the process the third time that the
// point is reached.
package killpoint

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
)

// Env is the name of the environment variable that selects the kill point.
const Env = "CLAIMONCE_KILL_AT"

// Point identifies a stage of message processing at which the process can be killed.
type Point int

// The kill points are listed in processing order; the last three are in the reconciler. At an "After" point, a call has
// taken effect, but the process is killed before the caller sees the result.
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

var names = [none]string{ //nolint:gochecknoglobals // read-only lookup table
	"none", "before-claim", "after-claim", "before-handler", "before-step-start",
	"before-effect", "after-effect", "before-completion",
	"after-completion", "before-outbox-send", "after-outbox-send", "before-ack",
	"after-ack", "before-lookup", "before-resolution", "after-resolution",
}

// String returns the name of the kill point.
func (p Point) String() string {
	if p <= 0 || p >= none {
		return names[0]
	}
	return names[p]
}

// All returns all kill points in processing order.
func All() []Point {
	var all []Point
	for p := Point(1); p < none; p++ {
		all = append(all, p)
	}
	return all
}

// Killer kills the process when the selected kill point is reached. A nil Killer does nothing.
type Killer struct {
	killPoint Point

	mu            sync.Mutex
	remainingHits int                     // the process is killed when this count reaches zero
	owners        map[string]stepProgress // progress of each attempt claimed by this process, by lease owner
}

// FromEnv returns a Killer for the kill point named in [Env], or nil if the variable is unset or empty.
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
			return nil, fmt.Errorf("%s=%s: %q is not a positive integer (example: before-ack:2)", Env, value, count)
		}
	}
	for _, p := range All() {
		if p.String() == name {
			return &Killer{killPoint: p, remainingHits: n, owners: map[string]stepProgress{}}, nil
		}
	}
	return nil, fmt.Errorf("%s=%s: unknown kill point; valid names: %s", Env, value, strings.Join(names[1:], " "))
}

// KillIfAt kills the process if p is the selected kill point and has now been reached the configured number of times.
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
	if err != nil { // The process must exit even if the signal could not be sent.
		panic(fmt.Sprintf("%s: the process cannot kill itself: %v", Env, err))
	}
	select {} // Block until the signal is delivered.
}
