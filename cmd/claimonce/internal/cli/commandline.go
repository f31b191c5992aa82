package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
)

// Placeholder marks a value in a printed command that the operator must fill in.
const Placeholder = "…"

// KafkaFlagsNote follows a suggested redrive whose messages may have come from either SQS or Kafka.
const KafkaFlagsNote = "(on Kafka with --brokers, --topic and --dead-letters instead of --queue)"

// CommandLine returns a command for the user to paste. It includes the current store flags so that the command reads
// the same table. It cannot leak a password, because openPostgres rejects passwords in --postgres.
func (t *Terminal) CommandLine(name string, args ...string) string {
	return shellword.Quote(slices.Concat([]string{"claimonce", name}, args, t.StoreArgs)...)
}

// StoreFlagArgs returns the flags of cmd that select the store, as the operator passed them.
func StoreFlagArgs(cmd *cobra.Command) []string {
	return cmdflag.ChangedArgs(cmd, "table", "audit-table", "postgres")
}

// InspectCommand returns the command that inspects the record of key.
func (t *Terminal) InspectCommand(key dedupe.Key) string {
	return t.CommandLine("inspect", KeyArgs(key)...)
}

// KeyArgs returns the arguments that identify a record in a printed command. They always set the operation, so that
// $CLAIMONCE_OPERATION cannot make a pasted command act on a different record.
func KeyArgs(key dedupe.Key) []string {
	if CanBeMisread(key) {
		return []string{key.StoreID(), "--operation="}
	}
	return append([]string{key.ID}, ScopeArgs(key.Operation, key.Tenant)...)
}

// ScopeArgs returns the flags that select an operation and a tenant.
func ScopeArgs(operation, tenant string) []string {
	if tenant == "" {
		return []string{"-o", operation}
	}
	return []string{"-o", operation, "-t", tenant}
}

// CanBeMisread reports whether a command could mistake the bare key for a flag, a hash, another record's id, or an
// empty argument.
func CanBeMisread(key dedupe.Key) bool {
	keys, _ := triage.ParseKeyOrHash(triage.Scope{}, key.ID)
	return len(keys) > 0 || strings.HasPrefix(key.ID, "hash:") || strings.HasPrefix(key.ID, "-") ||
		strings.TrimSpace(key.ID) == ""
}

// InspectUsage returns a template of the inspect command, to print below a list of operations.
func (t *Terminal) InspectUsage() string {
	return t.CommandLine("inspect", "KEY", "-o", "OPERATION") + " [-t TENANT]"
}

// PrintRerunCommand prints the current command line with --apply and --yes removed and the given flags added.
func (t *Terminal) PrintRerunCommand(title string, flags ...string) {
	end := slices.Index(t.Args, "--") // Arguments after "--" are keys, not flags.
	if end < 0 {
		end = len(t.Args)
	}
	keptArgs := slices.DeleteFunc(slices.Clone(t.Args[:end]), func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "--apply" || name == "--yes"
	})
	args := slices.Concat(keptArgs, flags, t.Args[end:])
	fmt.Fprintf(t.Stderr, "\n%s:\n  claimonce %s\n", title, shellword.Quote(args...))
}

// SuggestApply prints the command that applies the previewed change.
func (t *Terminal) SuggestApply(flags ...string) {
	t.PrintRerunCommand("Nothing was changed. To apply the change", append(flags, t.ConfirmFlagName())...)
}
