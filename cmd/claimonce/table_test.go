package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cost"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/operator"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestTableIsMadeAndChecked(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.does("table", exitUsage)
		r.does("table check --table other", exitFailed)
		r.does("table create --table other --audit-table trail", 0)
		r.does("table create --table other --audit-table trail", 0)
		r.does("table check --table other --audit-table trail", 0)
		r.does("table check --table trail", exitFailed)
		r.golden("table")
	})
}

func TestListByState(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("old", false, dedupe.NotCommitted(errReset))
		r.leave("lost", true, errReset)
		time.Sleep(48 * time.Hour)
		r.leave("new", false, dedupe.NotCommitted(errReset))
		r.leave("done", false, nil)
		for line, want := range map[string]string{
			"--state released":                    "old new",
			"--state released --older-than 1d":    "old",
			"--state released --limit 1":          "?",
			"--state unknown":                     "lost",
			"--state unknown --older-than 3d":     "",
			"--state completed":                   "done",
			"--state failed":                      "",
			"--state completed --operation other": "",
			"--attention":                         "lost",
		} {
			out := r.does("list --json "+line, 0)
			got := map[string]bool{}
			for l := range strings.Lines(out) {
				var v view
				if err := json.Unmarshal([]byte(l), &v); err != nil {
					t.Fatalf("%s: %q: %v", line, l, err)
				}
				got[v.Key] = true
			}
			if want == "?" {
				if len(got) != 1 {
					t.Errorf("%s: got %v, want one", line, got)
				}
				continue
			}
			if len(got) != len(strings.Fields(want)) {
				t.Errorf("%s: got %v, want %s", line, got, want)
			}
			for id := range strings.FieldsSeq(want) {
				if !got[id] {
					t.Errorf("%s: got %v, want %s", line, got, want)
				}
			}
		}
		if out := r.does("list --state released --limit 1", 0); !strings.Contains(out, "there are more") {
			t.Errorf("got %q, want it to say that there are more", out)
		}
	})
}

func TestPurgeTellsHowToGoOn(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		for i := range 5 {
			r.leave(fmt.Sprint("k", i), false, nil)
		}
		time.Sleep(30 * 24 * time.Hour)
		r.leave("young", false, nil)
		items := func() int { return len(r.server.Table("claimonce").Items) }
		if out := r.does("purge", 0); !strings.Contains(out, "5 expired") || items() != 6 {
			t.Errorf("got %q and %d items, want 5 counted", out, items())
		}
		remove := r.server.Inject(awstest.FailBefore("DeleteItem", 400, "AccessDeniedException"))
		r.does("purge --yes", exitFailed)
		remove()
		if out := r.does("purge --yes", 0); !strings.Contains(out, "5 deleted") || items() != 1 {
			t.Errorf("got %q and %d items, want all but one deleted", out, items())
		}
	})
}

// S33: what is archived can be read, results too, and only what has expired leaves the table.
func TestArchiveCopiesBeforeItRemoves(t *testing.T) {
	file := filepath.Join(t.TempDir(), "archive")
	onCall(t, func(t *testing.T, r *rig) {
		big := strings.Repeat("0123456789abcdef", 1000)
		compressing, err := results.New(results.Config{})
		if err != nil {
			t.Fatal(err)
		}
		_, err = dedupe.Do(t.Context(), r.ledger(dedupe.Config{Results: compressing}), keyOf("big"), []byte("1"),
			func(context.Context, *dedupe.Operation) (string, error) { return big, nil })
		if err != nil {
			t.Fatal(err)
		}
		r.wantSays("inspect big -o refund -t acme --result", big[:64])
		time.Sleep(30 * 24 * time.Hour)
		r.leave("young", false, nil)
		r.leave("lost", true, errReset)
		r.does("archive", exitUsage)
		out := r.does("archive --remove --to "+file, 0)
		if !strings.Contains(out, "2 records copied") || !strings.Contains(out, "1 removed") {
			t.Errorf("got %q", out)
		}
		if n := len(r.server.Table("claimonce").Items); n != 2 {
			t.Errorf("%d items are left, want young and lost", n)
		}
		f, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		got := map[string]archived{}
		for lines := bufio.NewScanner(f); lines.Scan(); {
			var line archived
			if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
				t.Fatal(err)
			}
			got[line.Key] = line
		}
		a := got["big"]
		if len(got) != 2 || a.State != "completed" || a.Stored == nil ||
			len(a.Stored.Body) == 0 || a.Stored.Size != len(big)+2 {
			t.Errorf("got %+v, want both, the large result too", got)
		}
	})
}

// What never expires, since its keys were voided, is left without its result, which the archive has, and answers
// duplicates as before.
func TestArchiveStripsWhatNeverExpires(t *testing.T) {
	file := filepath.Join(t.TempDir(), "archive")
	onCall(t, func(t *testing.T, r *rig) {
		l := r.ledger(dedupe.Config{OnAbandoned: dedupe.Reconcile})
		for id, size := range map[string]int{"small": 10, "large": 5000} {
			r.leave(id, true, errReset)
			c, err := reconcile.Take(t.Context(), l, keyOf(id), reconcile.TakeOptions{For: time.Minute, Voids: true})
			if err != nil {
				t.Fatal(err)
			}
			_, err = c.Resolve(t.Context(), dedupe.StateCompleted, &dedupe.Result{Status: 200, Body: noise(size)}, "")
			if err != nil {
				t.Fatal(err)
			}
		}
		items := func() int { return len(r.server.Table("claimonce").Items) }
		out := r.does("archive --remove --to "+file, 0)
		if !strings.Contains(out, "2 records copied") || strings.Contains(out, "without") || items() != 3 {
			t.Errorf("got %q and %d items, want nothing taken out within the window", out, items())
		}
		time.Sleep(30 * 24 * time.Hour)
		if out := r.does("archive --remove --to "+file,
			0); !strings.Contains(out, "2 that never expire are left without") || items() != 2 {
			t.Errorf("got %q and %d items, want both left without results", out, items())
		}
		if out := r.does("archive --remove --to "+file, 0); !strings.Contains(out, "0 records copied") ||
			strings.Contains(out, "without") {
			t.Errorf("again: got %q, want nothing to do", out)
		}
		for _, id := range []string{"small", "large"} {
			rec := r.wantState(keyOf(id), dedupe.StateCompleted)
			res, err := l.Result(t.Context(), rec)
			if err != nil || res.Omitted != dynamo.OmittedArchived || res.Status != 200 || rec.Generation != 1 {
				t.Errorf("%s: generation %d, result %+v, %v", id, rec.Generation, res, err)
			}
		}
	})
}

func TestTailTellsWhatChanges(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("k", true, errReset)
		ctx, stop := context.WithCancel(t.Context())
		over := make(chan string)
		go func() {
			_, out, _ := r.runIn(ctx, "tail")
			over <- out
		}()
		time.Sleep(65 * time.Second)
		_, err := operator.Resolve(t.Context(), r.ledger(dedupe.Config{}),
			r.wantState(keyOf("k"), dedupe.StateUnknown), "ann", "paid", dedupe.StateCompleted, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		stop()
		want := "00:00:00  4:acme6:refundk needs a person: unknown connection reset?[2J\n" +
			"00:01:10  4:acme6:refundk left the list: completed \n"
		if out := <-over; out != want {
			t.Errorf("got %q, want %q", out, want)
		}
	})
}

func TestTailReadsATrail(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("k", true, errReset)
		r.does("resolve k -o refund -t acme --reason paid --yes", 0)
		trail, err := os.ReadFile(filepath.Join(r.env["XDG_STATE_HOME"], "claimonce", "audit.jsonl"))
		if err != nil {
			t.Fatal(err)
		}
		r.input = "torn\n" + string(trail)
		start := "2000-01-01 00:00:00  acme  refund  " + keyOf("k").Hash() + "  resolve  "
		want := start + "intended  by ann:  paid\n" + start + "unknown → completed  by ann:  paid\n"
		if out := r.does("tail -", 0); out != want {
			t.Errorf("got %q, want %q", out, want)
		}
		if out := r.does("tail - -o other", 0); out != "" {
			t.Errorf("got %q of another operation", out)
		}
	})
}

// The estimate counts as a server does that bills as DynamoDB does.
func TestEstimateIsWhatIsBilled(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		for i, size := range []int{0, 100, 400, 2000, 10_000, 100_000} {
			before := r.server.Usage("claimonce").Write
			l := r.ledger(dedupe.Config{})
			key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprintf("%026d", i)}
			req, err := l.Request(key, []byte("1"))
			if err != nil {
				t.Fatal(err)
			}
			a, err := l.Claim(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			s := a.Operation.Run(t.Context(), func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				_, err := op.Begin(ctx, "charge")
				return dedupe.Result{Body: noise(size)}, err
			}, dedupe.RunOptions{})
			if s.Err != nil {
				t.Fatal(s.Err)
			}
			got, want := cost.Load{Steps: 1, Result: size}.Writes(), float64(r.server.Usage("claimonce").Write-before)
			if got != want {
				t.Errorf("a result of %d bytes: estimated %v units, billed %v", size, got, want)
			}
		}
		r.does("estimate", exitUsage)
		r.does("estimate --rate 20", 0)
		r.does("estimate --rate 20 --result-size 10240 --window 29d --fifo", 0)
		r.golden("estimate")
	})
}

// noise is what compression does not make smaller.
func noise(n int) []byte {
	b := make([]byte, n)
	x := uint32(1)
	for i := range b {
		x ^= x << 13
		x ^= x >> 17
		x ^= x << 5
		b[i] = byte(x)
	}
	return b
}

// An interrupted run says where it was, and goes on there.
func TestALongRunGoesOnWhereItStopped(t *testing.T) {
	file := filepath.Join(t.TempDir(), "archive")
	onCall(t, func(t *testing.T, r *rig) {
		for i := range 8 { // a page is a megabyte
			_, err := dedupe.Do(t.Context(), r.ledger(dedupe.Config{MaxResult: 350 << 10}),
				keyOf(fmt.Sprint("k", i)), []byte("1"),
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{Body: noise(300 << 10)}, nil
				})
			if err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(30 * 24 * time.Hour)
		for _, line := range []string{"archive --to " + file, "purge --yes"} {
			second := awstest.FailBefore("Scan", 400, "AccessDeniedException")
			second.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), "ExclusiveStartKey") }
			remove := r.server.Inject(second)
			out := r.does(line, exitFailed)
			remove()
			_, from, ok := strings.Cut(out, "continue with ")
			if !ok {
				t.Fatalf("%s: got %q, want it to say how to go on", line, out)
			}
			r.does(line+" "+strings.TrimSpace(from), 0)
		}
		if n := len(r.server.Table("claimonce").Items); n != 0 {
			t.Errorf("%d items are left, want none", n)
		}
		data, err := os.ReadFile(file)
		if n := strings.Count(string(data), "\n"); err != nil || n != 8 {
			t.Errorf("the archive has %d lines, %v, want 8", n, err)
		}
	})
}
