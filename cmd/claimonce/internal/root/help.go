package root

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// commonFlags maps each command to the flags that its help lists first, in display order. A command with only a few
// flags needs no entry.
//
//nolint:gochecknoglobals // It is a constant table.
var commonFlags = map[string][]string{
	"activate":     {"reason", "apply"},
	"allow-retry":  {"operation", "tenant", "reason", "apply"},
	"compare":      {"operation", "from", "to", "paid", "declined"},
	"dead-letters": {"operation", "queue", "only", "last-error"},
	"console":      {"decide", "operation", "queue"},
	"discard":      {"operation", "queue", "only", "last-error", "reason", "apply"},
	"doctor":       {"operation", "queue", "sample"},
	"erase":        {"label", "tenant", "operation", "reason", "apply"},
	"export":       {"operation", "from", "to", "result"},
	"import":       {"operation", "tenant", "reason", "terminated", "apply"},
	"inspect":      {"operation", "tenant", "result"},
	"list":         {"state", "operation", "tenant"},
	"purge":        {"apply", "yes"},
	"redrive":      {"operation", "queue", "only", "last-error", "apply"},
	"resolve":      {"operation", "tenant", "provider-id", "step", "reason", "apply"},
	"send":         {"queue", "brokers", "topic", "operation"},
	"start-group":  {"brokers", "topic", "group", "copy-from", "at", "apply"},
	"terminate":    {"operation", "tenant", "reason", "verified", "queued", "apply"},
}

// groupCommands sorts the commands into the sections of the help, which follow an operator's tasks.
func groupCommands(root *cobra.Command) {
	for _, g := range []struct {
		title    string
		commands []string
	}{
		{"Investigate", []string{"console", "list", "inspect", "dead-letters", "decisions", "doctor"}},
		{"Decide", []string{"resolve", "allow-retry", "terminate"}},
		{"Handle dead letters", []string{"redrive", "discard"}},
		{"Reconcile and restore", []string{"export", "compare", "import"}},
		{"Maintain", []string{"table", "start-group", "purge", "erase", "send"}},
	} {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(g.commands, cmd.Name()) {
				cmd.GroupID = g.title
			}
		}
	}
}

// printHelp replaces cobra's layout, which puts the long description before the examples and the flags.
func printHelp(cmd *cobra.Command, _ []string) {
	w := cmd.OutOrStdout()
	section := func(title, text string) {
		if text != "" {
			fmt.Fprintf(w, "\n%s\n%s\n", title, strings.TrimRight(text, "\n"))
		}
	}
	common, other := formatLocalFlags(cmd)

	fmt.Fprintln(w, cmd.Short)
	section("Examples:", cmd.Example)
	section("Usage:", "  "+formatUsage(cmd))
	for _, group := range cmd.Groups() {
		section(group.Title, formatSubcommands(cmd, group.ID))
	}
	if len(cmd.Groups()) > 0 {
		section("Other Commands:", formatSubcommands(cmd, ""))
	} else {
		section("Commands:", formatSubcommands(cmd, ""))
	}
	section("Flags:", common)
	section("Description:", cmd.Long)
	section("More Flags:", other)
	section("Global Flags:", formatFlags(sortedFlags(cmd.InheritedFlags())))
	if cmd.HasAvailableSubCommands() {
		fmt.Fprintf(w, "\nFor help with a command: %s COMMAND --help\n", cmd.CommandPath())
	}
}

func formatUsage(cmd *cobra.Command) string {
	if cmd.HasAvailableSubCommands() {
		return cmd.CommandPath() + " COMMAND [flags]"
	}
	return cmd.UseLine()
}

func formatSubcommands(cmd *cobra.Command, groupID string) string {
	var text strings.Builder
	for _, sub := range cmd.Commands() {
		if sub.GroupID == groupID && sub.IsAvailableCommand() {
			fmt.Fprintf(&text, "  %-*s  %s\n", sub.NamePadding(), sub.Name(), sub.Short)
		}
	}
	return text.String()
}

// formatLocalFlags splits a command's own flags into its [commonFlags] and the others.
func formatLocalFlags(cmd *cobra.Command) (common, other string) {
	all := sortedFlags(cmd.LocalFlags())
	names, ok := commonFlags[cmd.Name()]
	if !ok {
		return formatFlags(all), ""
	}
	var first []*pflag.Flag
	for _, name := range names {
		first = append(first, cmd.Flag(name))
	}
	rest := slices.DeleteFunc(all, func(f *pflag.Flag) bool { return slices.Contains(names, f.Name) })
	return formatFlags(first), formatFlags(rest)
}

// sortedFlags returns all flags but --help, sorted by name.
func sortedFlags(set *pflag.FlagSet) (flags []*pflag.Flag) {
	set.VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" {
			flags = append(flags, f)
		}
	})
	return flags
}

// formatFlags returns one line for each flag, in the given order.
func formatFlags(flags []*pflag.Flag) string {
	set := pflag.FlagSet{SortFlags: false}
	for _, f := range flags {
		shown := *f
		if f.Value.Type() == "bool" {
			shown.Value = typeHidingFlagValue{f.Value}
			shown.NoOptDefVal = ""
		}
		set.AddFlag(&shown)
	}
	return set.FlagUsages()
}

// A typeHidingFlagValue hides a flag's type from the help. pflag would print "[=true|false]" after each boolean flag.
type typeHidingFlagValue struct{ pflag.Value }

// Type implements pflag.Value.
func (typeHidingFlagValue) Type() string { return "" }
