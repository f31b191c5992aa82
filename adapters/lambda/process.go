package onlambda

import (
	"fmt"
	"os"
	"sync"
	"time"
)

// responseTime lets the runtime send the last invocation's response before an idle process ends.
const responseTime = time.Second

// A process ends itself if an invocation has left something running.
//
// Ordinary Lambda gives a process one invocation at a time, and freezes it in between. A frozen handler loses its
// lease, and could pay after its operation has run again. So an invocation that is alone ends the process at once.
//
// Lambda Managed Instances run several invocations in a process, and never freeze it. An exit would cut the others off
// between an effect and its record. There the handler keeps its lease, as in a container, until the process is idle.
// https://docs.aws.amazon.com/lambda/latest/dg/lambda-managed-instances-execution-environment.html
type process struct {
	exit func(why error)

	mu      sync.Mutex // It is held during the exit, so that no invocation begins.
	running int        // invocations
	doom    error      // why the process must end as soon as it is idle, or nil
}

func exitNow(why error) {
	fmt.Fprintln(os.Stderr, why)
	os.Exit(1) // A panic could be recovered.
}

func (p *process) enter() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running++
}

// leave ends an invocation. leftRunning names what has outlived it, or is "".
// It returns an error only if a stand-in for the exit has returned.
func (p *process) leave(leftRunning string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running--
	if leftRunning != "" && p.doom == nil {
		why := fmt.Errorf("onlambda: ending the process, because %s has outlived its invocation and could take "+
			"effect in a later one; make it return when its context ends, and leave no goroutine behind", leftRunning)
		if p.running == 0 {
			p.exit(why)
			return why
		}
		p.doom = why
	}
	if p.doom != nil && p.running == 0 {
		time.AfterFunc(responseTime, p.exitIfIdle)
	}
	return nil
}

func (p *process) exitIfIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.doom != nil && p.running == 0 {
		p.exit(p.doom)
		p.doom = nil
	}
}
