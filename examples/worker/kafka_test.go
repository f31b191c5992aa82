//go:build long

package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
)

// Workers in a consumer group are killed with SIGKILL while paying refunds. When a dead worker's session expires, the
// next worker takes over its partitions and receives all uncommitted records again. Every refund must be paid once.
func TestKilledKafkaWorkersPayOnce(t *testing.T) {
	t.Parallel()
	bin := build(t)
	env := environment(startEmulator(t, "refunds"))
	journal := filepath.Join(t.TempDir(), "journal.jsonl")
	args := []string{
		"-source", "kafka", "-brokers", startBroker(t), "-table", "claimonce", "-run", "killed", "-journal", journal,
	}
	for range 2 {
		killWhilePaying(t, bin, env, journal, args...)
	}
	checkBundled(t, runWorker(t, bin, env, args...))

	again := runWorker(t, bin, env, args...)
	checkBundled(t, again)
	if again.HandlerRuns > 2*5 {
		t.Errorf(
			"restarted worker ran the handler %d times, want at most 10 (for the two exhausted operations)",
			again.HandlerRuns)
	}
}

// startBroker starts an in-process Kafka broker and returns its address.
func startBroker(t *testing.T) string {
	t.Helper()
	broker, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(broker.Close)
	return broker.ListenAddrs()[0]
}

// killWhilePaying starts a worker and sends it SIGKILL once it has added at least 100 entries to the payment journal.
func killWhilePaying(t *testing.T, bin string, env []string, journal string, args ...string) {
	t.Helper()
	before := payments(t, journal)
	cmd := exec.CommandContext(t.Context(), bin, append([]string{"-json"}, args...)...)
	cmd.Env = env
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	over := make(chan error, 1)
	go func() { over <- cmd.Wait() }()
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for payments(t, journal) < before+100 {
		select {
		case err := <-over:
			t.Fatalf("the worker exited before it could be killed: %v", err)
		case <-look.C:
		}
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := <-over; err == nil {
		t.Log("the worker finished before it could be killed")
	}
}

func payments(t *testing.T, journal string) int {
	t.Helper()
	data, err := os.ReadFile(journal)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	return strings.Count(string(data), "\n")
}
