package doctest_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

// This file tests what docs/observability.md says about the log.

func jobFailingOnce() func(context.Context) error {
	var failed atomic.Bool
	return func(context.Context) error {
		if failed.Swap(true) {
			return nil
		}
		return errors.New("535 bad password")
	}
}

//nolint:paralleltest // The test replaces os.Stderr.
func TestLogShowsFailuresKeysAndDuplicates(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	synctest.Test(t, func(t *testing.T) {
		env := newBacklogEnv(jobFailingOnce())
		cfg := &env.cfg
		stderr := os.Stderr
		os.Stderr = file
		cfg.Logger = slog.New(slog.NewJSONHandler(os.Stderr, nil))
		os.Stderr = stderr
		cfg.Dedupe.LogRawKeys = true
		logger := cfg.Logger
		cfg.Observe = func(ctx context.Context, e consumer.Event) {
			logger.InfoContext(ctx, "delivery", "key", e.Key.ID, "ran", e.Ran, "duplicate", e.Skipped)
		}
		env.start(t)
		for range 2 {
			env.send(1, "", "")
			env.wantStartedAfter(t, 40*time.Second, 2)
		}
	})
	log := read(t, file.Name())
	for message, field := range map[string]string{
		"receiving":                     `"from":`,
		"handler failed":                `"key":"order-0"`,
		"delivery":                      `"ran":false,"duplicate":true`,
		"deliveries in the last minute": `"duplicates":1`,
		"stopped":                       `"level":"INFO"`,
	} {
		if !slices.ContainsFunc(strings.Split(log, "\n"), func(line string) bool {
			return strings.Contains(line, `"msg":"`+message+`"`) && strings.Contains(line, field)
		}) {
			t.Errorf("no log line with message %q contains %s:\n%s", message, field, log)
		}
	}
}
