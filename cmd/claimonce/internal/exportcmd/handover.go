package exportcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file lets import read an export, so that a version with a new operation name, key or table can take over the old
// version's work. See "Hand over" in docs/upgrading.md.

// readExport returns the keys of an export's finished operations, and raises im.window so that their new records
// outlast the old ones. It fails unless the export is complete and every record in it is safe to hand over.
func (im *importCmd) readExport(file string) ([]importBatch, error) {
	h := handover{scope: im.scope, seen: map[dedupe.Key]bool{}}
	if err := textfile.Read(im.Stdin, file, textfile.MaxExportBytes, h.read); err != nil {
		return nil, fmt.Errorf("reading the export %s: %w", file, err)
	}
	if err := h.checkComplete(); err != nil {
		return nil, exit.Rejectedf("nothing was imported, because %s %w", file, err)
	}
	if len(h.problems) > 0 {
		for _, problem := range h.problems {
			im.Warn(problem)
		}
		return nil, exit.Rejectedf("nothing was imported because of the %s above. Record any decision under the "+
			"old operation name and table, as in step 5 of docs/upgrading.md#hand-over, and then export to a new file",
			termtext.Pluralize(len(h.problems), "problem"))
	}
	im.window = max(im.window, h.window())
	fmt.Fprintf(im.Stderr, "Handing over %q to %q: %d to import as completed, %d as terminated, "+
		"and %d unfinished for the new version to run.\n",
		h.oldOperation, im.scope.Operation, len(h.completed), len(h.terminated), h.unfinished)
	return h.batches(), nil
}

// A handover sorts the records of an export by what the new version must do with their keys.
//
// A record's id always identifies the old record. Its key and tenant are the new ones, because the operator edits those
// two fields if the new version derives them differently.
type handover struct {
	scope triage.Scope // the new operation name, and the tenant of any record that has none

	oldOperation string
	seen         map[dedupe.Key]bool // the old keys
	total        int                 // the number of records that were exported; 0 if the file doesn't say

	completed, terminated []dedupe.Key // the new keys
	unfinished            int          // the number of records that the new version can safely run from the start
	lastExpiry            time.Time    // when the last finished record would have expired
	problems              []error      // one for each line that prevents the import
}

func (h *handover) read(r io.Reader) error {
	dec := json.NewDecoder(r)
	for number := 1; ; number++ {
		line, err := readExportEntry(dec)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("record %d: %w", number, err)
		case line.TotalRecords > 0:
			h.total = line.TotalRecords
			continue
		}
		old, err := store.ParseStoreID(line.ID)
		if err != nil {
			return fmt.Errorf("record %d has no valid id; export to a new file, and edit only key and tenant", number)
		}
		if err := h.add(old, line.exportLine); err != nil {
			h.problems = append(h.problems, fmt.Errorf("%s: %w", termtext.Key(old), err))
		}
	}
}

// add sorts the record of the key old, or returns the reason why it prevents the import.
func (h *handover) add(old dedupe.Key, line exportLine) error {
	if h.seen[old] { // Importing both lines would mark a request that never ran as completed.
		return errors.New("the record appears more than once in the file. If several requests shared its key, " +
			"keep only the line for the one that ran")
	}
	h.seen[old] = true
	h.oldOperation = old.Operation
	if err := checkSafeToHandOver(line); err != nil {
		return err
	}
	switch line.State { //nolint:exhaustive // Any other state is refused, including one from a newer version.
	case dedupe.StateCompleted, dedupe.StateEnqueued:
		return h.addFinished(&h.completed, line)
	case dedupe.StateFailed, dedupe.StateDeclined, dedupe.StateTerminated, dedupe.StatePartial:
		return h.addFinished(&h.terminated, line)
	case dedupe.StateRetryable, dedupe.StateExhausted:
		h.unfinished++
		return nil
	}
	return fmt.Errorf("the state %q cannot be imported. Use the same release for export and import, "+
		"and edit only key and tenant", line.State)
}

func (h *handover) addFinished(keys *[]dedupe.Key, line exportLine) error {
	key := dedupe.Key{Tenant: cmp.Or(line.Tenant, h.scope.Tenant), Operation: h.scope.Operation, ID: line.Key}
	if !h.scope.Contains(key) {
		return fmt.Errorf("the tenant is not %q. Omit --tenant", h.scope.Tenant)
	}
	if err := key.Validate(); err != nil {
		return fmt.Errorf("%w. Write the new key and tenant in their stored form: see docs/messages.md", err)
	}
	*keys = append(*keys, key)
	h.lastExpiry = optionaltime.Latest(h.lastExpiry, line.ExpiresAt)
	return nil
}

// checkSafeToHandOver returns an error that says what to do if a handover could repeat or lose part of the operation.
// An import carries over neither steps nor outbox messages, so the new version runs an unfinished operation from the
// start.
//
// The order of the cases matters. Only the last one suggests a retry, which would not make any of the others safe.
func checkSafeToHandOver(line exportLine) error {
	const finishByHand = "Check with the provider, terminate the operation, and do only the work that is still owed: " +
		"see docs/console.md#pay-by-hand. Never repeat a payment that the provider shows"
	finished := !line.EndedAt.IsZero()
	declined := func(step recordjson.Step) bool { return step.State == store.StepDeclined.String() }
	switch {
	case line.OutboxCount > 0 && line.SentAt.IsZero():
		return errors.New("the operation has unsent outbox messages, which an import would lose. " +
			"Have them sent first: see docs/runbooks.md#claimonceoutboxunsent")
	case finished && line.MayHaveEffect:
		return errors.New("the operation was terminated, but its last request may still pay. Check with the " +
			"provider after the time that inspect shows, and then resolve the operation or terminate it again")
	case finished:
		return nil
	case line.State == dedupe.StateInProgress:
		return errors.New("the operation was running during the export. Stop the old version everywhere, " +
			"and then check with the provider")
	case line.Partial:
		return errors.New("the new version would repeat a step that has taken effect. " + finishByHand)
	case line.SuccessRejected:
		return errors.New("the handler may have paid outside its step. " + finishByHand)
	// The handler may have acted on the decline, for example by releasing the money that it had reserved.
	case slices.ContainsFunc(line.Steps, declined):
		return errors.New("the new version would repeat a step that was declined. " + finishByHand)
	// MayHaveEffect stays set after an operator or a lookup has found no payment and allowed a retry.
	case line.MayHaveEffect && line.UnknownEffect != store.UnknownEffectResolved:
		return errors.New("an attempt may have paid, so check with the provider. If the payment was made or is " +
			"pending, resolve it. Only if the provider shows no payment, allow a retry, or terminate the operation " +
			"if it must not run")
	}
	return nil
}

// checkComplete returns an error if records may be missing, because their operations would run again. The error's text
// follows the name of the file.
func (h *handover) checkComplete() error {
	switch {
	case h.total == 0 && len(h.seen) == 0:
		return errors.New("is empty. Check the table, the operation and the other flags that you passed to export. " +
			"If the operation has never run, there is nothing to import")
	case h.total == 0:
		return errors.New("is incomplete: no line has total_records. Export to a new file with --operation and " +
			"--unfinished, and without a period, --tenant or --remove. The export must exit with 0, " +
			"and you must keep its last line")
	case h.total != len(h.seen):
		return fmt.Errorf("has %s, but %d were exported. Export to a new file, and don't add or remove any line",
			termtext.Pluralize(len(h.seen), "record"), h.total)
	}
	return nil
}

// window returns the number of whole days that a record must be kept to outlast all of the old ones.
func (h *handover) window() time.Duration {
	const day = 24 * time.Hour
	return min(time.Until(h.lastExpiry).Truncate(day)+day, dedupe.Forever)
}

// batches returns the keys to import in each state. If several old keys have become one, and any of them was completed,
// the new key is completed.
func (h *handover) batches() []importBatch {
	completed := make(map[dedupe.Key]bool, len(h.completed))
	for _, key := range h.completed {
		completed[key] = true
	}
	terminated := slices.DeleteFunc(slices.Clone(h.terminated), func(key dedupe.Key) bool { return completed[key] })
	batches := []importBatch{{keys: h.completed}, {keys: terminated, asTerminated: true}}
	return slices.DeleteFunc(batches, func(b importBatch) bool { return len(b.keys) == 0 })
}
