//go:build integration

package sqs_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue"
)

// shortPolls keeps the checks quick, because Close waits for a running poll.
var shortPolls = adapter.Config{WaitTime: 2 * time.Second}

func TestServerContract(t *testing.T) {
	t.Parallel()
	rig := contractRig(t, func() *sqs.Client { return serverClient(t) }, shortPolls, false, patience(t))
	rig.Known = knownOf(t, false)
	adaptertest.Run(t, rig)
}

func TestServerContractOfAFIFOQueue(t *testing.T) {
	t.Parallel()
	rig := contractRig(t, func() *sqs.Client { return serverClient(t) }, shortPolls, true, patience(t))
	rig.Known = knownOf(t, true)
	adaptertest.Run(t, rig)
}

// patience is the visibility that the promises are checked with. Calls to moto wait for each other's long polls, so
// that an extension can come late: there it is longer than it need be.
func patience(t *testing.T) time.Duration {
	t.Helper()
	if serverName(t) == "moto" {
		return 2 * serverVisibility
	}
	return serverVisibility
}

// knownOf is what the server breaks by itself, by its name.
func knownOf(t *testing.T, fifo bool) map[string]adaptertest.Known {
	t.Helper()
	list, err := os.ReadFile("testdata/servers.txt")
	if err != nil {
		t.Fatal(err)
	}
	server, queue, known := serverName(t), "standard", map[string]adaptertest.Known{}
	if fifo {
		queue = "fifo"
	}
	for line := range strings.Lines(string(list)) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		if len(cells) == 4 && cells[0] == server && cells[1] == queue {
			known[cells[2]] = adaptertest.Known{
				Why: server + " " + cells[3], Flaky: strings.HasPrefix(cells[3], "sometimes "),
			}
		}
	}
	return known
}

func drain(t *testing.T, client *sqs.Client, queue string) []queue.Message {
	t.Helper()
	all, err := drainQueue(t.Context(), client, queue)
	if err != nil {
		t.Fatal(err)
	}
	return all
}
