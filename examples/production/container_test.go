//go:build unix

package main

import (
	"os"
	"strings"
	"testing"
)

// https://kubernetes.io/docs/concepts/security/pod-security-standards/#restricted
func TestManifestMeetsRestrictedPodSecurityAndLimitsMemory(t *testing.T) {
	t.Parallel()
	manifest, err := os.ReadFile("worker.yaml")
	must(t, err)
	for _, want := range []string{
		"runAsNonRoot: true", "allowPrivilegeEscalation: false", "capabilities: {drop: [ALL]}",
		"seccompProfile: {type: RuntimeDefault}", "limits: {memory: ",
	} {
		if !strings.Contains(string(manifest), want) {
			t.Errorf("worker.yaml does not contain %q", want)
		}
	}
}

func TestEveryBaseImageNeedsADigest(t *testing.T) {
	t.Parallel()
	dockerfile, err := os.ReadFile("Dockerfile")
	must(t, err)
	for line := range strings.Lines(string(dockerfile)) {
		if strings.HasPrefix(line, "FROM ") && !strings.Contains(line, "@") {
			t.Errorf("got %q, want a digest after the tag", line)
		}
	}
}
