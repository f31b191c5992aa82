//go:build long

package main_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// The worker waits until it is resumed, says so to who asks, and then does all of its work.
func TestPausedUntilResumed(t *testing.T) {
	t.Parallel()
	bin := build(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var stdout bytes.Buffer
	cmd := exec.CommandContext(ctx, bin, "-json", "-control", "127.0.0.1:0", "-source", "memory", "-store", "memory")
	cmd.Env, cmd.Stdout = environment(""), &stdout
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(stderr).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	_, resume, _ := strings.Cut(strings.TrimSpace(line), "curl -X POST ")
	base := strings.TrimSuffix(resume, "/resume")
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for { // until it has passed its checks
		text, status := ask(ctx, t, http.MethodGet, base+"/readyz", "")
		if (status == http.StatusOK) != (text == "paused") {
			t.Fatalf("/readyz answers %d %q", status, text)
		}
		if text == "paused" {
			break
		}
		<-tick.C
	}
	if text, status := ask(ctx, t, http.MethodGet, base+"/livez", ""); status != http.StatusOK {
		t.Errorf("/livez answers %d %q in a pause", status, text)
	}
	if _, status := ask(ctx, t, http.MethodPost, resume, "https://example.com"); status != http.StatusForbidden {
		t.Errorf("a web page may resume the worker: %d", status)
	}
	if text, status := ask(ctx, t, http.MethodPost, resume, ""); status != http.StatusOK {
		t.Errorf("resuming answers %d %q", status, text)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	var s summary
	if err := json.Unmarshal(stdout.Bytes(), &s); err != nil {
		t.Fatal(err)
	}
	checkBundled(t, s)
}

func ask(ctx context.Context, t *testing.T, method, url, origin string) (text string, status int) {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, method, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	if origin != "" {
		req.Header.Set("Origin", origin)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(body)), resp.StatusCode
}
