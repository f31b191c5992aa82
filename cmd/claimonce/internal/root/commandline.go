package root

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
)

// valuePlaceholder marks a value in a printed command that the operator must fill in.
const valuePlaceholder = "…"

// kafkaFlagsNote follows a suggested redrive whose messages may have come from either SQS or Kafka.
const kafkaFlagsNote = "(on Kafka with --brokers, --topic and --dead-letters instead of --queue)"

// commandLine returns a command for the user to paste. It includes the current store flags so that the command reads
// the same table. It cannot leak a password, because openPostgres rejects passwords in --postgres.
func (a *app) commandLine(name string, args ...string) string {
	return shellword.Quote(slices.Concat([]string{"claimonce", name}, args, a.storeArgs)...)
}

func storeFlagArgs(cmd *cobra.Command) []string {
	return changedFlagArgs(cmd, "table", "audit-table", "postgres")
}

func (a *app) inspectCommand(key dedupe.Key) string { return a.commandLine("inspect", keyArgs(key)...) }

// keyArgs returns the arguments that identify a record in a printed command. They always set the operation, so that
// $CLAIMONCE_OPERATION cannot make a pasted command act on a different record.
func keyArgs(key dedupe.Key) []string {
	if canBeMisread(key) {
		return []string{key.StoreID(), "--operation="}
	}
	return append([]string{key.ID}, scopeArgs(key.Operation, key.Tenant)...)
}

// scopeArgs returns the flags that select an operation and a tenant.
func scopeArgs(operation, tenant string) []string {
	if tenant == "" {
		return []string{"-o", operation}
	}
	return []string{"-o", operation, "-t", tenant}
}

// canBeMisread reports whether a command could mistake the bare key for a flag, a hash, another record's id, or an
// empty argument.
func canBeMisread(key dedupe.Key) bool {
	keys, _ := triage.ParseKeyOrHash(triage.Scope{}, key.ID)
	return len(keys) > 0 || strings.HasPrefix(key.ID, "hash:") || strings.HasPrefix(key.ID, "-") ||
		strings.TrimSpace(key.ID) == ""
}

// inspectUsage returns a template of the inspect command, to print below a list of operations.
func (a *app) inspectUsage() string {
	return a.commandLine("inspect", "KEY", "-o", "OPERATION") + " [-t TENANT]"
}

// printRerunCommand prints the current command line with --apply and --yes removed and the given flags added.
func (a *app) printRerunCommand(title string, flags ...string) {
	end := slices.Index(a.args, "--") // Arguments after "--" are keys, not flags.
	if end < 0 {
		end = len(a.args)
	}
	keptArgs := slices.DeleteFunc(slices.Clone(a.args[:end]), func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "--apply" || name == "--yes"
	})
	args := slices.Concat(keptArgs, flags, a.args[end:])
	fmt.Fprintf(a.stderr, "\n%s:\n  claimonce %s\n", title, shellword.Quote(args...))
}

// suggestApply prints the command that applies the previewed change.
func (a *app) suggestApply(flags ...string) {
	a.printRerunCommand("Nothing was changed. To apply the change", append(flags, a.confirmFlagName())...)
}
