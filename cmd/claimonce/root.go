package main

import (
	"cmp"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// The linker sets version in the archives of a release: see .goreleaser.yaml.
var version string

// moduleVersion returns the version that go install has recorded.
func moduleVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok || info.Main.Version == "" {
		return "(devel)"
	}
	return info.Main.Version
}

// root builds all commands for one run. Their flags write to the app.
func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "claimonce",
		Short: "Inspect and resolve operations, and redrive dead letters",
		Long: `claimonce lists the operations that need a person, inspects and resolves them, and sends dead
letters back to their queue.

Region, credentials and endpoint are the AWS SDK's usual ones: AWS_PROFILE, AWS_REGION, AWS_ENDPOINT_URL and so on.
Commands that decide, import, redrive or purge show only a preview unless you add --apply or --yes.

Exit codes:
` + exitCodes,
		Example: `  claimonce console
  claimonce list --attention
  claimonce inspect 4:acme6:refundorder-17`,
		SilenceErrors: true, SilenceUsage: true, Version: cmp.Or(version, moduleVersion()),
		PersistentPreRun: func(*cobra.Command, []string) { a.begun = true },
	}
	f := root.PersistentFlags()
	f.StringVar(&a.table, "table", cmp.Or(a.env("CLAIMONCE_TABLE"), "claimonce"),
		"`name` of the DynamoDB table of records; also $CLAIMONCE_TABLE")
	f.StringVar(&a.auditTable, "audit-table", a.env("CLAIMONCE_AUDIT_TABLE"),
		"`name` of the DynamoDB audit table (default $CLAIMONCE_AUDIT_TABLE)")
	f.StringVar(&a.postgres, "postgres", "",
		"`URL` of a PostgreSQL database to use instead of DynamoDB (default $CLAIMONCE_POSTGRES)")
	f.BoolVar(&a.asJSON, "json", false, "print one JSON object per line")
	for _, g := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Investigate", []*cobra.Command{a.console(), a.list(), a.inspect(), a.decisions(), a.tail(), a.doctor()}},
		{"Decide", []*cobra.Command{
			a.finishStep(), a.resolve(), a.allowRetry(), a.fail(), a.forget(), a.dismiss(), a.redrive(),
		}},
		{"Keep the books", []*cobra.Command{a.export(), a.compare(), a.importKeys()}},
		{"Maintain", []*cobra.Command{a.tables(), a.purge(), a.estimate(), a.send()}},
	} {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range g.commands {
			cmd.GroupID = g.title
			root.AddCommand(cmd)
		}
	}
	return root
}
