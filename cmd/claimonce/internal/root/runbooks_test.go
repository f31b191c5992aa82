package root_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
)

const (
	runbookPage = "../../../../docs/runbooks.md"
	consolePage = "../../../../docs/console.md"
	exampleHash = "hash:60f7df2cb9284051" // the guides' placeholder for a key hash copied from a log
	exampleTime = "2026-06-01T14:30:00Z"  // the guides' placeholder for the time a key list was created
	drillKey    = "order-17"              // the key used in the guides' commands
	briefRun    = 10 * time.Second        // long enough for a worker to handle every visible message
)

// drills returns the simulated incidents for each runbook, keyed by heading. Together, a runbook's drills must run all
// of its commands.
func drills() map[string][]func(*drill) {
	return map[string][]func(*drill){
		"ClaimonceNoWorker":               {receivingIsDenied},
		"The provider is down":            {oneOrderIsUnavailable},
		"The store is down":               {writingIsDenied},
		"Records are unusable":            {logReportsNewerVersion},
		"Messages keep failing":           {logReportsErrorAndTenant},
		"ClaimonceMessagesRejected":       {theReasonIsFound},
		"Bodies or keys are rejected":     {theWorkerIsRolledBack, theProducerSendsAgain},
		"Keys are reused":                 {aKeyIsReused},
		"ClaimonceMessagesWaiting":        {theMappingIsDisabled},
		"Too many messages are in flight": {logReportsErrorAndTenant},
		"ClaimonceNeedsAttention":         {theUnknownOutcomeIsFound},
		"A success was rejected":          {aCanceledOrderIsTerminated},
		"The queue was renamed":           {theQueueWasRenamed},
		"ClaimonceListUnreadable":         {queryingIsDenied, theIndexIsMissing},
		"ClaimonceOutboxUnsent": {
			theDestinationIsMissing, theRefundBecameADeadLetter, theMessagesAreSentByHand,
		},
		"ClaimonceEffectContradicted": {aStalledWorkerPays},
		"ClaimonceDeadLetters":        {inspectStubOperation, aFailedJobIsRedriven},
		"ClaimonceWorkDelayed":        {aHandlerHangs, aWorkerDiedHoursAgo},
		"Find the key behind a hash":  {theDownstreamKeyIsFound, aNewerVersionWroteTheRecord, theRecordIsCorrupt},
		"Find the payments that a lookup missed": {
			theStatementShowsMissedPayments, theListShowsMissedPayments, theFullStepNameShowsWhatVoidMissed,
		},
	}
}

// The commands are read from the guide itself, so any command that is added or changed there must be covered by a
// drill. Only the runbooks listed in scanningRunbooks may scan the table.
func TestRunbooksResolveTheirIncidents(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	byHeading := runbooks(t)
	for heading := range drills() {
		if _, ok := byHeading[heading]; !ok {
			t.Errorf("%q has drills but is not a runbook heading", heading)
		}
	}
	for _, heading := range slices.Sorted(maps.Keys(byHeading)) {
		t.Run(heading, func(t *testing.T) {
			t.Parallel()
			book := runbook{commands: byHeading[heading], mayScan: slices.Contains(scanningRunbooks(), heading)}
			book.run(t, drills()[heading]...)
		})
	}
}

// The guide is treated as a single runbook because each decision uses commands from several sections.
func TestConsoleGuideResolvesStuckPayments(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	text := textBetween(t, consolePage, "## Find the operation", "## Practice")
	commands := slices.DeleteFunc(commandsIn(text), func(line string) bool {
		return strings.HasPrefix(line, "claimonce console") // The console runs until it is interrupted.
	})
	runbook{commands: commands}.run(t,
		resolvePaid, retryUnpaid, terminateUnknown, resolveAllSteps, terminateExhausted,
		redriveAfterFix, accountReopened,
		anAttemptedPaymentIsCanceled, aQueuedPaymentIsCanceled, aCanceledPaymentIsDiscarded,
		anUnknownPaymentIsPaidByHand,
		anExhaustedRequestIsCorrected, aQueuedRequestIsCorrected, aRequestInDoubtIsCorrected,
		bulkRetryDeclined, bulkRetryUnpaid, bulkResolvePaid, exhaustedJobsPileUp)
}

func TestAScanFindsTheStoredErrors(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	commands := []string{"claimonce list --state retryable --limit 5", "claimonce inspect order-17 -o refund"}
	runbook{commands: commands, mayScan: true}.run(t, everyMessageFails, oneTenantFails)
}

func TestAScanFindsTheLastClaimOfAnOldReconcileGroup(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	commands := []string{
		"claimonce list --json",
		"claimonce list --state in_progress --json",
		"claimonce list --state unknown --json",
	}
	runbook{commands: commands, mayScan: true}.run(t, theOldSourceLeftAClaim)
}

// A runbook is the set of commands that an operator may run during an incident.
type runbook struct {
	commands []string
	mayScan  bool
}

// run runs the drills and fails the test if any of the runbook's commands was not exercised.
func (r runbook) run(t *testing.T, plays ...func(*drill)) {
	t.Helper()
	ran := map[string]bool{}
	for _, play := range plays {
		withCLI(t, func(_ *testing.T, h *harness) { play(newDrill(h, r, ran)) })
	}
	for _, command := range r.commands {
		if !ran[command] {
			t.Errorf("no drill runs this command: %s", command)
		}
	}
}

func scanningRunbooks() []string {
	return []string{"ClaimonceWorkDelayed", "Find the key behind a hash", "Find the payments that a lookup missed"}
}

// Scanning a large table takes hours, which is too long for someone who has just been paged.
func TestRunbooksForPagingAlertsDoNotScanTheTable(t *testing.T) {
	t.Parallel()
	page := readFile(t, runbookPage)
	alerts := regexp.MustCompile(`\| \[(\w+)\]\S+ \| page \|`).FindAllStringSubmatch(page, -1)
	if len(alerts) == 0 {
		t.Fatalf("%s does not list any paging alerts", runbookPage)
	}
	scans := regexp.MustCompile(`--scan|list .*--state|reconciliation\.md|# (` +
		strings.Join(scanningRunbooks(), "|") + `)`)
	for _, alert := range alerts {
		_, text, ok := strings.Cut(page, "\n## "+alert[1]+"\n")
		text, _, _ = strings.Cut(text, "\n## ")
		if found := scans.FindAllString(text, -1); !ok || found != nil {
			t.Errorf("%s: got %q, want a runbook without a scan", alert[1], found)
		}
	}
}

var (
	runbookHeading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	shellBlock     = regexp.MustCompile("(?s)```(?:sh|bash|shell)\n(.*?)```")
)

// runbooks returns the commands in docs/runbooks.md, grouped by heading.
func runbooks(t *testing.T) map[string][]string {
	t.Helper()
	page := readFile(t, runbookPage)
	if !strings.HasPrefix(page, "# Runbooks and troubleshooting\n") {
		t.Fatalf("%s does not begin with its title", runbookPage)
	}
	headings := runbookHeading.FindAllStringSubmatch(page, -1)
	byHeading := map[string][]string{}
	for i, text := range runbookHeading.Split(page, -1)[1:] {
		heading := headings[i][1]
		byHeading[heading] = append(byHeading[heading], commandsIn(text)...)
	}
	return byHeading
}

// loopSyntax matches the parts of a shell loop or subshell that surround its command.
var loopSyntax = regexp.MustCompile(`(?m)^[()]$|^ *(while read .*|done < .*|tr .* xargs -0 )|\|\| echo .*`)

// commandsIn returns all inline claimonce commands in text and all commands in its shell blocks, including those that
// run other programs.
func commandsIn(text string) []string {
	text = loopSyntax.ReplaceAllString(text, "")
	commands := documentedCommands(runbookPage, text)
	for _, block := range shellBlock.FindAllStringSubmatch(strings.ReplaceAll(text, "\\\n", ""), -1) {
		for line := range strings.Lines(block[1]) {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	commands = slices.DeleteFunc(commands, func(line string) bool { return line == "" || line[0] == '#' })
	slices.Sort(commands)
	return slices.Compact(commands)
}

// textBetween returns the part of a page between two headings.
func textBetween(t *testing.T, page, from, to string) string {
	t.Helper()
	_, text, _ := strings.Cut(readFile(t, page), "\n"+from)
	text, _, found := strings.Cut(text, "\n"+to)
	if !found {
		t.Fatalf("%s has no %q after %q", page, to, from)
	}
	return text
}

// A drill simulates one incident, in which the operator may run only the commands of a single runbook.
type drill struct {
	*refundApp

	book      runbook
	ran       map[string]bool   // the commands run so far, shared by all drills of the runbook
	argValues map[string]string // maps the runbook's example values to the values that this drill uses

	logger    *slog.Logger
	workerLog strings.Builder // Read this only while no worker is running.

	response    error // what the provider returns; it pays only if this is nil or errResponseLost
	payments    int
	providerKey string // the downstream key of the most recent request
}

func newDrill(h *harness, book runbook, ran map[string]bool) *drill {
	h.interactive, h.input = true, "yes\n"
	w := newSQSEnv(h)
	w.queue["VisibilityTimeout"] = "180" // the value that the Terraform module uses for a Lambda function
	d := &drill{
		refundApp: &refundApp{harness: h, queue: w.open(), runs: map[string]int{}}, book: book, ran: ran,
		argValues: map[string]string{"pay-back": "pay", exampleHash: "hash:" + keyOf(drillKey).Hash()},
	}
	d.logger = slog.New(slog.NewTextHandler(&d.workerLog, nil))
	d.deploy(func(*consumer.Config) {})
	return d
}

// deploy resets the worker's configuration to a single-step payment handler with AtMostOnce, and then applies change.
func (d *drill) deploy(change func(*consumer.Config)) {
	d.change = func(c *consumer.Config) {
		c.Handler, c.Recovery = consumer.JSON(d.pay), dedupe.AtMostOnce()
		c.Reconciler.ScanInterval = reconcile.NeverScan // Scanning at every startup would dominate the test's run time.
		c.Logger = d.logger
		change(c)
	}
}

func (d *drill) pay(ctx context.Context, op *dedupe.Operation, _ int) (string, error) {
	return dedupe.Step(ctx, op, "pay", d.callProvider)
}

func (d *drill) callProvider(_ context.Context, key string) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.providerKey = key
	if d.response == nil || errors.Is(d.response, errResponseLost) {
		d.payments++
	}
	return "re_91", d.response
}

// pick returns the one runbook command that contains part. A $ in part matches the end of the command.
func (d *drill) pick(part string) string {
	d.t.Helper()
	var found []string
	for _, line := range d.book.commands {
		command, _, _ := strings.Cut(line, " #")
		if strings.Contains(command+"$", part) {
			found = append(found, line)
		}
	}
	if len(found) != 1 {
		d.t.Fatalf("got commands %q, want exactly one containing %q", found, part)
	}
	return found[0]
}

// runMatching runs the command that contains part, checks its exit code, and returns what it printed.
func (d *drill) runMatching(part string, want int, more ...string) string {
	d.t.Helper()
	line := d.pick(part)
	args, err := shellArgs(line)
	if err != nil || !strings.HasPrefix(line, "claimonce ") {
		d.t.Fatalf("%s: got %v, want a claimonce command", line, err)
	}
	if slices.Contains(args, drillKey) { // The guides tell the operator to pass the tenant along with a key.
		args = append(args, "-t", "acme")
	}
	for i, arg := range args {
		args[i] = cmp.Or(d.argValues[arg], arg)
	}
	if !d.book.mayScan && args[0] != "doctor" { // doctor is exempt because it checks the Scan permission.
		defer d.deny("Scan")()
	}
	code, stdout, stderr := d.runArgs(d.t.Context(), append(args, more...))
	if code != want {
		d.t.Fatalf("%s %s: got exit %d, want %d\n%s%s", line, more, code, want, stdout, stderr)
	}
	d.ran[line] = true
	return stdout + stderr
}

// runAndExpect runs the command that contains part, and checks that it succeeds and that its output contains all of
// texts.
func (d *drill) runAndExpect(part string, texts ...string) string {
	d.t.Helper()
	out := d.runMatching(part, 0)
	wantTexts(d.t, out, texts...)
	return out
}

// wantLogLine checks that the first worker log line matching message contains all of texts.
func (d *drill) wantLogLine(message string, texts ...string) {
	d.t.Helper()
	line := regexp.MustCompile(`.*` + message + `.*`).FindString(d.workerLog.String())
	wantTexts(d.t, line, append(texts, message)...)
}

// previewAndApply runs a command as written in the runbook, checks that nothing changed, and then runs it again with
// --apply.
func (d *drill) previewAndApply(part string) {
	d.t.Helper()
	records, queued := d.server.Items("claimonce"), len(d.server.Messages("refunds"))
	d.runAndExpect(part, "Nothing was changed")
	diff := testdiff.Diff(d.server.Items("claimonce"), records)
	if diff != "" || len(d.server.Messages("refunds")) != queued {
		d.t.Errorf("the preview of %q changed a record or the queue: %s", part, diff)
	}
	d.runMatching(part, 0, "--apply")
}

// drainQueue runs the worker until every message is acked or dead-lettered. It stops the worker during backoff
// delays, because emulating an idle worker's polls is slow.
func (s *refundApp) drainQueue() {
	s.t.Helper()
	for range 10 {
		s.work(briefRun)
		if len(s.server.Messages(path.Base(s.queue))) == 0 {
			return
		}
		time.Sleep(10 * time.Minute)
	}
	s.t.Fatal("the queue did not drain: a message keeps being redelivered")
}

// wantResolved drains the queue and checks that the incident is over: the state and the number of payments are as
// expected, and nothing needs attention.
func (d *drill) wantResolved(state store.State, payments int) {
	d.t.Helper()
	d.drainQueue()
	d.wantState(keyOf(drillKey), state)
	d.wantText("list", "nothing found")
	basetest.WantEqual(d.t, "payments", d.payments, payments)
}
