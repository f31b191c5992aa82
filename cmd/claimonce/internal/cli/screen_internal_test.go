package cli

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// wantOnScreen runs f with standard error on a simulated terminal, and checks what is visible a second later.
func wantOnScreen(t *testing.T, f func(term *Terminal), want ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var output strings.Builder
		s := &screen{dst: &output}
		f(&Terminal{screen: s, Stderr: s})
		time.Sleep(time.Second)
		synctest.Wait()
		lines := strings.Split(output.String(), "\n")
		for i, line := range lines { // The bar erases its line before each update.
			lines[i] = strings.Join(strings.Fields(line[strings.LastIndex(line, "\r")+1:]), " ")
		}
		basetest.WantEqual(t, "screen", strings.Join(lines, "\n"), strings.Join(want, "\n"))
	})
}

func TestFinishedSpinnerShowsItsLastCountAndLeavesThePromptAlone(t *testing.T) {
	wantOnScreen(t, func(term *Terminal) {
		advance, finish := term.StartProgress("items read", 0)
		advance(1)
		advance(1) // This comes too soon to be drawn.
		finish()
		fmt.Fprint(term.Stderr, "Type yes to continue: ")
	}, `\ items read (2/-) [0s]`, "Type yes to continue:")
}

func TestWarningDuringProgressGetsItsOwnLine(t *testing.T) {
	wantOnScreen(t, func(term *Terminal) {
		advance, finish := term.StartProgress("items read", 2)
		advance(1)
		term.Warn(io.EOF)
		advance(1)
		finish()
	},
		"items read, about 0s left 50% |██████████ | (1/2)",
		"claimonce: EOF",
		"items read 100% |████████████████████| (2/2)",
		"")
}
