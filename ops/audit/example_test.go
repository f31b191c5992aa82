package audit_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store/memstore"
)

// Write the trail to the program's log. This example hides the fields that vary between runs.
func ExampleLog() {
	handler := slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			switch a.Key {
			case slog.TimeKey, "id", "key_hash", "fingerprint", "duration_ns":
				return slog.Attr{}
			}
			return a
		},
	})
	trail, err := audit.New(audit.Log(slog.New(handler)), audit.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	refund(trail)
	// Output:
	// level=INFO msg=audit operation=refund event=claim from=not_seen to=in_progress outcome=claimed attempt=1
	// level=INFO msg=audit operation=refund event=complete from=in_progress to=completed outcome=applied attempt=1
}

func ExampleOpenFile() {
	dir, err := os.MkdirTemp("", "audit")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = os.RemoveAll(dir) }()
	file, err := audit.OpenFile(filepath.Join(dir, "audit.jsonl"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = file.Close() }()
	trail, err := audit.New(file, audit.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	refund(trail)
	fmt.Println(trail.Counts().Appended, "entries")
	// Output: 2 entries
}

// Write one line of JSON for each entry. Pass os.Stdout if your platform collects a program's output.
func ExampleJSONLines() {
	var out bytes.Buffer
	trail, err := audit.New(audit.JSONLines(&out), audit.Config{})
	if err != nil {
		log.Fatal(err)
	}
	refund(trail)
	for line := range bytes.Lines(out.Bytes()) {
		var e audit.Entry
		if err := json.Unmarshal(line, &e); err != nil {
			log.Fatal(err)
		}
		fmt.Println(e.Event, e.To)
	}
	// Output:
	// claim in_progress
	// complete completed
}

// Read the audit history of one operation.
func ExampleHistory() {
	archive := new(audit.Memory) // In production, use ops/audit/dynamoaudit or store/postgres/pgaudit.
	trail, err := audit.New(archive, audit.Config{})
	if err != nil {
		log.Fatal(err)
	}
	refund(trail)
	entries, err := audit.History(context.Background(), archive, dedupe.Key{Operation: "refund", ID: "K1"})
	if err != nil {
		log.Fatal(err)
	}
	for _, e := range entries {
		fmt.Println(e.From, "→", e.To)
	}
	// Output:
	// not_seen → in_progress
	// in_progress → completed
}

// AWS Lambda freezes the process after each invocation, so flush the trail before your function returns.
func ExampleTrail_Flush() {
	ctx := context.Background()
	trail, err := audit.New(new(audit.Memory), audit.Config{})
	if err != nil {
		log.Fatal(err)
	}
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Observe: trail.Observe})
	if err != nil {
		log.Fatal(err)
	}
	_, err = dedupe.Do(ctx, client, dedupe.Key{Operation: "mail", ID: "user-17"}, []byte("{}"), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "sent", nil })
	if err != nil {
		log.Fatal(err)
	}
	if err := trail.Flush(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(trail.Counts().Appended, "entries are stored")

	if err := trail.Close(ctx); err != nil { // Close the trail only when the program exits.
		log.Fatal(err)
	}
	// Output: 2 entries are stored
}

// refund runs one operation and closes the trail.
func refund(trail *audit.Trail) {
	ctx := context.Background()
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Observe: trail.Observe})
	if err != nil {
		panic(err)
	}
	key := dedupe.Key{Operation: "refund", ID: "K1"}
	_, err = dedupe.Do(ctx, client, key, []byte("1"), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (int, error) { return 1, nil })
	if err != nil {
		panic(err)
	}
	if err := trail.Close(ctx); err != nil {
		panic(err)
	}
}

// Use EntryOf in a custom observer to produce the same entries as a Trail.
func ExampleEntryOf() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{
		Observe: func(_ context.Context, tr dedupe.Transition) {
			entry := audit.EntryOf(tr)
			fmt.Println(entry.From, "→", entry.To)
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	send := func(context.Context, *dedupe.Operation) (string, error) { return "sent", nil }
	key := dedupe.Key{Operation: "mail", ID: "user-17"}
	if _, err := dedupe.Do(context.Background(), client, key, []byte("{}"), dedupe.AtLeastOnce(), send); err != nil {
		log.Fatal(err)
	}
	// Output:
	// not_seen → in_progress
	// in_progress → completed
}
