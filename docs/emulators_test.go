package docs_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/adaptertest"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the parts of pages that are compared with lists")

const (
	emulatorsBegin = "<!-- generated from the lists that CI checks: go test ./docs -run TestEmulators -rewrite -->\n"
	emulatorsEnd   = "<!-- end of what is generated -->\n"
)

// difference is what a server does otherwise than AWS, and the sentence that does not hold of it.
type difference struct{ id, does, instead string }

// The page lists what CI knows of each server, and CI fails where a server does anything else, or no longer does it.
func TestEmulatorsPageSaysWhatCIKnows(t *testing.T) {
	t.Parallel()
	page := read(t, "internals/emulators.md")
	head, rest, ok := strings.Cut(page, emulatorsBegin)
	_, tail, closed := strings.Cut(rest, emulatorsEnd)
	if !ok || !closed {
		t.Fatal("emulators.md has no generated block")
	}
	var b strings.Builder
	b.WriteString(emulatorsBegin)
	for _, server := range []string{"ministack", "localstack", "moto", "dynalite"} {
		name := map[string]string{"localstack": "LocalStack"}[server]
		if name == "" {
			name = server
		}
		fmt.Fprintf(&b, "\n### %s %s\n\n| what it does | what AWS does |\n|---|---|\n%s",
			name, versionOf(t, server), rows(known(t, server)))
	}
	b.WriteString("\n" + emulatorsEnd)
	want := head + b.String() + tail
	switch {
	case want == page:
	case *rewrite:
		if err := os.WriteFile("internals/emulators.md", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Error("emulators.md is not what the lists say; write it anew with make golden")
	}
}

// What the page warns of in words names the line of a list that says it.
func TestEmulatorsWarningsAreKnownToCI(t *testing.T) {
	t.Parallel()
	head, _, _ := strings.Cut(read(t, "internals/emulators.md"), emulatorsBegin)
	warnings := regexp.MustCompile(`(?m)^\| (\w+) \| .+ \| (.+) \|$`).FindAllStringSubmatch(head, -1)
	found := 0
	for _, w := range warnings {
		server := strings.ToLower(w[1])
		for _, id := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(w[2], -1) {
			found++
			if !slices.ContainsFunc(known(t, server), func(d difference) bool { return d.id == id[1] }) {
				t.Errorf("the page warns of %s by %s, which no list has of it", server, id[1])
			}
		}
	}
	if found == 0 {
		t.Error("no warning names the line that says it")
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// versionOf is what CI installs.
func versionOf(t *testing.T, server string) string {
	t.Helper()
	path, pin := "../tools/python/"+server+".in", `(?m)^`+server+`(?:-core)?(?:\[.*\])?==(\S+)$`
	if server == "dynalite" {
		path, pin = "../tools/dynalite/package.json", `"dynalite": "([^"]+)"`
	}
	found := regexp.MustCompile(pin).FindStringSubmatch(read(t, path))
	if found == nil {
		t.Fatalf("%s pins no %s", path, server)
	}
	return found[1]
}

// listed calls yield with the cells of each line that is no comment. Some servers have no list of a kind.
func listed(path, between string, cells int, yield func([]string)) {
	text, _ := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		found := strings.SplitN(strings.TrimSpace(line), between, cells)
		if len(found) == cells && !strings.HasPrefix(line, "#") {
			yield(found)
		}
	}
}

func known(t *testing.T, server string) []difference {
	t.Helper()
	return slices.Concat(brokenPromises(t, server), races(t, server), wrongFacts(t, server))
}

// brokenPromises are those of a queue to its workers.
func brokenPromises(t *testing.T, server string) (all []difference) {
	t.Helper()
	sentences := map[string]string{}
	for _, p := range adaptertest.Promises() {
		sentences[p.Name] = p.Sentence
	}
	listed("../adapters/sqs/testdata/servers.txt", " | ", 4, func(c []string) {
		if c[0] != server {
			return
		}
		if sentences[c[2]] == "" {
			t.Fatalf("servers.txt: there is no promise %q", c[2])
		}
		does := c[3]
		if c[1] == "fifo" {
			does = "on FIFO queues " + does
		}
		all = append(all, difference{c[2], does, strings.ToUpper(sentences[c[2]][:1]) + sentences[c[2]][1:]})
	})
	// What it does on both kinds of queue is said once.
	return slices.DeleteFunc(all, func(d difference) bool {
		general, narrowed := strings.CutPrefix(d.does, "on FIFO queues ")
		return narrowed && slices.Contains(all, difference{d.id, general, d.instead})
	})
}

// races are what happens when several clients call at once.
func races(t *testing.T, server string) (all []difference) {
	t.Helper()
	listed("../tools/emulcheck/known/"+server+".txt", " ", 2, func(c []string) {
		if strings.Contains(c[0], "race_") && !strings.HasPrefix(c[1], "there are no") {
			all = append(all, difference{
				c[0], c[1], "Concurrent calls are atomic and independent",
			})
		}
	})
	return all
}

// wrongFacts are lines of aws-facts.md that do not hold there.
func wrongFacts(t *testing.T, server string) (all []difference) {
	t.Helper()
	facts := map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^\| (A\d+) \| (.+?) \| `).FindAllStringSubmatch(read(t,
		"internals/aws-facts.md"), -1) {
		facts[row[1]] = row[2]
	}
	listed("../internal/verifyaws/known/"+server+".txt", " ", 2, func(c []string) {
		all = append(all, difference{c[0], c[1], facts[c[0]] + " (" + c[0] + ")"})
	})
	return all
}

// rows says once what breaks several facts, and then names only their numbers.
func rows(all []difference) string {
	var b strings.Builder
	said := map[string]bool{}
	for _, d := range all {
		if said[d.does] {
			continue
		}
		said[d.does] = true
		instead, numbers := d.instead, []string{}
		for _, other := range all {
			if other.does == d.does {
				numbers = append(numbers, other.id)
			}
		}
		if len(numbers) > 1 {
			instead = strings.Join(numbers, ", ")
		}
		fmt.Fprintf(&b, "| %s | %s |\n", d.does, instead)
	}
	return b.String()
}
