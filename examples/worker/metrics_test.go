//go:build long

package main_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// A Prometheus finds the run's numbers, until the worker is interrupted; then it ends well.
func TestMetricsAreServed(t *testing.T) {
	t.Parallel()
	bin := build(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, "-json", "-metrics", "127.0.0.1:0", "-source", "memory", "-store", "memory")
	cmd.Env = environment("")
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	url := ""
	for lines := bufio.NewScanner(stderr); url == "" && lines.Scan(); {
		_, after, _ := strings.Cut(lines.Text(), "metrics: ")
		url, _, _ = strings.Cut(after, " ")
	}
	text := scrape(t, url)
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("the worker ended with %v after the interrupt", err)
	}
	for _, want := range []string{
		`claimonce_dead_letters_total{claimonce_operation="refund",claimonce_reason="idempotency_key_missing"} 1`,
		`claimonce_up{claimonce_operation="refund",claimonce_part="store"} 1`,
		`messaging_process_duration_seconds_count{`,
	} {
		if !strings.Contains(text, want) {
			name, _, _ := strings.Cut(want, "{")
			t.Errorf("no line %s; there are %q", want, regexp.MustCompile("(?m)^"+name+".*").FindAllString(text, 8))
		}
	}
}

func scrape(t *testing.T, url string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatalf("the worker serves no metrics at %q: %v", url, err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %v\n%s", resp.Status, err, text)
	}
	return string(text)
}
