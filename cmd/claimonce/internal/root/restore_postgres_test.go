//go:build integration

package root_test

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

const (
	noteStep = "credit-note"
	payStep  = "pay-back"

	// Under this heading, the guide shows a different compare command.
	severalSteps = "### If the handler has several steps"
)

// A nonIdempotentBank is a fake bank that does not deduplicate: it books every request, even if it has seen the key
// before.
type nonIdempotentBank struct {
	mu         sync.Mutex
	statements map[string]string // CSV statement rows, keyed by step
	booked     map[string]int    // number of bookings, keyed by order and step
	sent       map[string]bool   // the keys that the producer sent
}

func (b *nonIdempotentBank) book(order, step, key string) (id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.booked[order+" "+step]++
	id = fmt.Sprintf("%s/%s/%d", order, step, b.booked[order+" "+step])
	status := "paid"
	if order == "lost" {
		status = "pending"
	}
	b.statements[step] += key + "," + id + "," + status + "\n"
	return id
}

// find reports whether the queried downstream key was booked. It cannot see bookings made under any other key.
func (b *nonIdempotentBank) find(_ context.Context, q reconcile.Query) (string, bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return "found", strings.Contains(b.statements[noteStep]+b.statements[payStep], q.DownstreamKey), nil
}

// A restoreDrill simulates a service that runs its own queue loop, and an operator who restores its database from a
// backup.
type restoreDrill struct {
	restoreOperator

	bank   *nonIdempotentBank
	worker *dedupe.Client
}

// stepFaults maps a step name to a hook that runs before the bank is called. An error from the hook fails the step.
type stepFaults map[string]func() error

func failing(step string, err error) stepFaults {
	return stepFaults{step: func() error { return err }}
}

func refundKey(order string) dedupe.Key { return dedupe.Key{Operation: "refund", ID: order} }

func (d *restoreDrill) deliver(order string, faults stepFaults) {
	d.bank.mu.Lock()
	d.bank.sent[order] = true
	d.bank.mu.Unlock()
	recovery := reconcile.Lookup(time.Minute,
		reconcile.Step(noteStep, d.bank.find), reconcile.Step(payStep, d.bank.find))
	_, _ = dedupe.Do(d.t.Context(), d.worker, refundKey(order), []byte(`{}`), recovery,
		func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
			for _, step := range []string{noteStep, payStep} {
				id, err = dedupe.Step(ctx, op, step, func(_ context.Context, key string) (string, error) {
					if fault := faults[step]; fault != nil {
						if err := fault(); err != nil {
							return "", err
						}
					}
					return d.bank.book(order, step, key), nil
				})
				if err != nil {
					return "", err
				}
			}
			return id, nil
		})
}

// skipMaxLatency clears the record's MaxLatency. An operator would wait that long before trusting a search at the
// provider, but this test runs in real time.
func (d *restoreDrill) skipMaxLatency(order string) {
	ctx, records := d.t.Context(), engine.FromClient(d.worker).Store()
	rec, err := records.Load(ctx, refundKey(order))
	if err == nil && rec.Recovery.MaxLatency > 0 {
		rec.Recovery.MaxLatency = 0
		_, err = records.CompareAndSwap(ctx, rec.Key, store.AtRevision(rec.Revision), rec)
	}
	if err != nil {
		d.t.Fatal(err)
	}
}

// startTraffic processes new orders in the background until stop is called.
func (d *restoreDrill) startTraffic() (stop func()) {
	var workers sync.WaitGroup
	var stopping atomic.Bool
	for w := range 2 {
		workers.Go(func() {
			for i := 0; !stopping.Load(); i++ {
				d.deliver(fmt.Sprintf("order-%d-%d", w, i), nil)
			}
		})
	}
	return func() {
		stopping.Store(true)
		workers.Wait()
	}
}

// loseRecords puts one operation in each state, takes a backup, lets the operations make further progress, and then
// restores the backup.
func (d *restoreDrill) loseRecords() {
	unavailable := dedupe.NotCommitted(errReset)
	d.deliver("completed", nil)
	d.deliver("retryable", failing(noteStep, unavailable))
	d.deliver("new-keys", failing(noteStep, unavailable))
	d.deliver("unpaid", failing(noteStep, unavailable))
	d.deliver("declined", failing(noteStep, unavailable))
	d.deliver("partial", failing(payStep, unavailable))
	d.deliver("still-partial", failing(payStep, unavailable))
	d.deliver("in-doubt", failing(noteStep, errReset))
	d.deliver("failed", failing(noteStep, dedupe.Permanent(errReset)))

	var restore func()
	stop := d.startTraffic()
	d.deliver("running", stepFaults{noteStep: func() error {
		restore = pgtest.DumpSchema(d.t, d.env["CLAIMONCE_POSTGRES"])
		return nil
	}})
	for _, order := range []string{"new-keys", "in-doubt", "failed"} {
		d.skipMaxLatency(order)
		d.exec("allow-retry -o refund --reason fixed --yes "+order, exitOK)
	}
	for _, order := range []string{"retryable", "new-keys", "partial", "in-doubt", "failed", "lost"} {
		d.deliver(order, nil)
	}
	d.deliver("lost-partial", failing(payStep, unavailable))
	d.deliver("declined", failing(noteStep, dedupe.Permanent(errReset)))
	d.deliver("lost-declined", failing(noteStep, dedupe.Permanent(errReset)))
	stop()
	restore()
	d.wantState(refundKey("lost"), store.StateAbsent)
	d.wantState(refundKey("failed"), store.StateFailed)
	d.expireLeases()
}

// expireLeases expires all leases, simulating the time that a real restore would take.
func (d *restoreDrill) expireLeases() {
	d.wantState(refundKey("running"), store.StateInProgress)
	for order := range d.bank.sent {
		rec, err := engine.FromClient(d.worker).Load(d.t.Context(), refundKey(order))
		if err == nil && rec.State == store.StateInProgress {
			rec.Lease.LockedUntil = rec.Lease.ClaimedAt
			_, err = d.store.CompareAndSwap(d.t.Context(), rec.Key, store.AtRevision(rec.Revision),
				aged(rec, time.Hour))
		}
		if err != nil {
			d.t.Fatal(err)
		}
	}
}

func aged(rec store.Record, by time.Duration) store.Record {
	rec.Revision += "-aged"
	for _, at := range []*time.Time{
		&rec.CreatedAt, &rec.Lease.ClaimedAt, &rec.Retry.FirstAttemptAt, &rec.Lease.HeartbeatAt, &rec.Lease.LockedUntil,
	} {
		*at = at.Add(-by)
	}
	return rec
}

// guideCommands returns the shell commands between two headings of the restore guide, skipping the DynamoDB sections.
func (d *restoreDrill) guideCommands(from, to string) (lines []string) {
	_, text, _ := strings.Cut(d.read(restorePage), from)
	text, _, _ = strings.Cut(text, to)
	var forAWS, inBlock bool
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", "")) {
		switch line = strings.TrimSpace(line); {
		case strings.HasPrefix(line, "```"):
			inBlock = line == "```sh"
		case strings.HasPrefix(line, "##"):
			forAWS = strings.Contains(line, "DynamoDB")
		case inBlock && !forAWS:
			lines = append(lines, line)
		}
	}
	return lines
}

func (d *restoreDrill) followGuide() {
	d.write("sent.txt", strings.Join(slices.Sorted(maps.Keys(d.bank.sent)), "\n")+"\n")
	d.write("notes.csv", "reference,id,status\n"+d.bank.statements[noteStep])
	d.write("bank.csv", "reference,id,status\n"+d.bank.statements[payStep])
	d.write("failed.txt", "declined\nlost-declined\n")
	var codes []int
	paid := slices.Concat(d.guideCommands("## 1.", "## 3."), d.guideCommands(severalSteps, "## 5."))
	failed := d.guideCommands("## 5.", "## Terraform")
	// The guide instructs the operator to run each import a second time.
	for _, line := range slices.Concat(paid, paid[len(paid)-2:], failed, failed) {
		code, stderr := d.shell(line)
		codes = append(codes, code)
		if code == exitDiscrepancies {
			d.resolvePartiallyPaid(stderr)
		}
	}
	want := []int{exitOK, exitDiscrepancies, exitRejected, exitRejected, exitOK, exitOK, exitOK}
	want = append(want, exitRejected, exitOK, exitOK, exitOK) // from importing the failed keys
	if !slices.Equal(codes, want) {
		d.t.Errorf("got the exit codes %v, want %v:\n%s", codes, want, d.log.String())
	}
	d.wantNothingLeftToImport(paid[len(paid)-2], failed[0])
}

// wantNothingLeftToImport previews each import once more, as part 6 instructs.
func (d *restoreDrill) wantNothingLeftToImport(imports ...string) {
	d.t.Helper()
	for _, line := range imports {
		_, preview := d.shell(strings.Replace(line, " --yes", "", 1))
		wantTexts(d.t, preview, ": 0 without a record", " 0 unfinished, 0 unreadable")
	}
}

// resolvePartiallyPaid books the missing step of each partially paid key manually and adds the key to paid.txt. It
// skips a key only if its record shows the booked step as completed, in which case the worker can finish it.
func (d *restoreDrill) resolvePartiallyPaid(report string) {
	for line := range strings.Lines(report) {
		cells := strings.Fields(line) // tenant, operation, key, hash, the booked step and the other step
		if len(cells) != 6 || cells[4] != noteStep {
			continue
		}
		order := cells[2]
		if _, record, _ := d.run("inspect --json -o refund " + order); strings.Contains(record, `"completed"`) {
			continue
		}
		d.bank.book(order, cells[5], "by hand")
		d.write("paid.txt", d.read(filepath.Join(d.dir, "paid.txt"))+order+"\n")
	}
}

// resendAll simulates the worst case of an operator following the CLI's advice: it allows a retry of every operation
// that has not completed and resends every message.
func (d *restoreDrill) resendAll() {
	for _, order := range slices.Sorted(maps.Keys(d.bank.sent)) {
		d.skipMaxLatency(order)
		rec, err := engine.FromClient(d.worker).Load(d.t.Context(), refundKey(order))
		if err != nil {
			d.t.Fatal(err)
		}
		if rec.State != store.StateCompleted && rec.State != store.StateAbsent {
			seen := " --if-revision " + (&triage.Client{Dedupe: d.worker}).OperatorVisibleRevision(rec)
			d.exec("allow-retry -o refund --reason advised --yes "+order+seen, exitOK)
		}
		d.deliver(order, nil)
	}
}

func newRestoreDrill(t *testing.T) *restoreDrill {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	worker, err := dedupe.NewClient(h.store, dedupe.Config{ReconcileGroup: "refunds", Lease: 10 * time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	bank := &nonIdempotentBank{statements: map[string]string{}, booked: map[string]int{}, sent: map[string]bool{}}
	return &restoreDrill{restoreOperator: restoreOperator{harness: h, dir: t.TempDir()}, bank: bank, worker: worker}
}

func TestPostgresRestoreGuidePreventsDoublePayments(t *testing.T) {
	d := newRestoreDrill(t)
	d.loseRecords()
	d.followGuide()
	for _, order := range []string{"declined", "lost-declined"} {
		d.deliver(order, nil) // A duplicate must not be paid until an operator allows a retry, below.
		d.wantState(refundKey(order), store.StateTerminated)
	}
	d.resendAll()
	for order := range d.bank.sent {
		d.wantState(refundKey(order), store.StateCompleted)
		for _, step := range []string{noteStep, payStep} {
			if got := d.bank.booked[order+" "+step]; got != 1 {
				t.Errorf("%s: got %d bookings of %s, want 1", order, got, step)
			}
		}
	}
}

func TestPostgresRestoreGuideWorksForCallHandlers(t *testing.T) {
	d := newRestoreDrill(t)
	statement := "reference,id,status\n"
	for _, status := range []string{"paid", "pending", "declined"} {
		stepKey := store.Record{Key: refundKey(status)}.DownstreamKey("refund", 0)
		statement += stepKey + ",re_" + status + "," + status + "\n"
	}
	d.write("bank.csv", statement)
	d.write("sent.txt", "paid\npending\ndeclined\nwaiting\n")
	d.write("failed.txt", "declined\n")
	lines := slices.Concat(d.guideCommands("## 1.", severalSteps), d.guideCommands("## 4.", "## Terraform"))
	for _, line := range lines {
		want := exitOK
		if strings.Contains(line, " compare ") {
			want = exitRejected // Two keys are not paid.
		}
		if code, stderr := d.shell(line); code != want {
			t.Fatalf("%s: got exit %d, want %d:\n%s", line, code, want, stderr)
		}
	}
	d.wantState(refundKey("paid"), store.StateCompleted)
	d.wantState(refundKey("pending"), store.StateCompleted)
	d.wantState(refundKey("declined"), store.StateTerminated)
	d.wantState(refundKey("waiting"), store.StateAbsent)
}

// This is the control for the tests above: without the guide's steps, each of these orders really is paid twice.
func TestPostgresRestoreWithoutTheGuidePaysTwice(t *testing.T) {
	d := newRestoreDrill(t)
	d.loseRecords()
	d.resendAll()
	for _, order := range []string{
		"retryable", "new-keys", "partial", "in-doubt", "failed", "running", "lost", "lost-partial",
	} {
		if max(d.bank.booked[order+" "+noteStep], d.bank.booked[order+" "+payStep]) != 2 {
			t.Errorf("%s: want a step to be booked twice", order)
		}
	}
}
