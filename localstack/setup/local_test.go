package main

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/kafka"
)

// This test cannot run in parallel because it changes the working directory.
func TestLocalServesKafkaWithItsTopics(t *testing.T) {
	t.Chdir(t.TempDir())
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	output, stdout := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- run(ctx, strings.Fields("-local -kafka eu,us,dead"), stdout, io.Discard)
		_ = stdout.Close()
	}()
	for lines := bufio.NewScanner(output); !strings.Contains(lines.Text(), "are ready"); {
		if !lines.Scan() {
			t.Fatalf("setup exited before it was ready: %v", <-ended)
		}
	}

	env, err := os.ReadFile(envFile)
	address := regexp.MustCompile(`(?m)^export KAFKA_BROKERS=(127\.0\.0\.1:\d+)$`).FindStringSubmatch(string(env))
	if address == nil {
		t.Fatalf("got %s (%v), want KAFKA_BROKERS on 127.0.0.1", env, err)
	}
	source := kafka.Topic("eu", kafka.Config{
		Brokers: address[1:], Group: "g", DeadLetter: "dead", MoreTopics: []string{"us"},
	})
	if err := source.Check(t.Context()); err != nil {
		t.Errorf("source.Check: %v", err)
	}
	if err := source.Close(t.Context()); err != nil {
		t.Error(err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("got %v after Ctrl-C, want nil", err)
	}
}

func TestInvalidKafkaFlagsAreRejected(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"-kafka orders":               "-kafka needs -local",
		"-local -kafka-port 9092":     "-kafka-port needs -kafka",
		"-local -kafka orders,":       "list of topics",
		"-local -kafka orders.*":      "list of topics",
		"-local -kafka -queue":        "list of topics",
		"-local -kafka orders,orders": "twice",
	} {
		if _, err := parseFlags(strings.Fields(args), io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", args, err, want)
		}
	}
}

func TestLocalRejectsFlagsThatItWouldIgnore(t *testing.T) {
	t.Parallel()
	for _, args := range []string{
		"-local -endpoint http://other", "-local -region eu-west-1", "-local -topic orders", "-port 4566",
	} {
		_, err := parseFlags(strings.Fields(args), &bytes.Buffer{})
		if err == nil || !strings.Contains(err.Error(), "-local") {
			t.Errorf("%s: got error %v, want one that mentions -local", args, err)
		}
	}
}
