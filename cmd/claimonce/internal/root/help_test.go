package root_test

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/root"
)

func TestHelpBeginsWithAnExampleAndTheCommonFlags(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		var check func(cmd *cobra.Command)
		check = func(cmd *cobra.Command) {
			name := cmd.CommandPath()
			help := h.exec(strings.TrimPrefix(name, "claimonce")+" --help", exitOK)
			if !strings.HasPrefix(help, cmd.Short+"\n\nExamples:\n  ") || strings.Contains(help, "[=") {
				t.Errorf("%s: want an example first, and no [=true|false]:\n%s", name, help)
			}
			top, _, _ := strings.Cut(help, "\nDescription:")
			_, common, _ := strings.Cut(top, "\nFlags:\n")
			if strings.Count(common, "\n") > 6 {
				t.Errorf("%s: want at most 6 flags before the description, got:\n%s", name, common)
			}
			for _, f := range root.SortedFlags(cmd.LocalFlags()) {
				_, usage, _ := strings.Cut(help, "\nUsage:")
				wantTexts(t, usage, " --"+f.Name+" ", strings.ReplaceAll(f.Usage, "`", ""))
			}
			for _, sub := range cmd.Commands() {
				wantTexts(t, top, sub.Short)
				check(sub)
			}
		}
		check(root.NewCommandTree())
	})
}
