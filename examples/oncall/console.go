package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"

	"golang.org/x/term"

	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

func openConsole(ctx context.Context, n *night, stdout io.Writer) error {
	return serveConsole(ctx, n, func(url string) {
		fmt.Fprintln(stdout, "Your payment provider had a bad night, and is back now. Get everybody paid once.")
		fmt.Fprintln(stdout, "Bob's payout is a dead letter without a key, so it never ran. "+
			"The worker's Key setting has been corrected since: read the letter, and redrive it.")
		fmt.Fprintf(stdout, "\n  %s\n\nPress Ctrl-C when you are done, to see how you did.\n", url)
		if term.IsTerminal(int(os.Stdout.Fd())) {
			go openBrowser(context.WithoutCancel(ctx), url)
		}
	})
}

// serveConsole calls ready with the address, and serves until ctx ends.
func serveConsole(ctx context.Context, n *night, ready func(url string)) error {
	dashboard := httptest.NewServer(n.provider)
	defer dashboard.Close()
	you := console.Person{Name: "on-call", Rights: console.See | console.Decide | console.Redrive}
	you.Rights |= console.SeeResults | console.SeeBodies
	cfg := console.Config{
		Desk: n.desk,
		Who:  func(*http.Request) (console.Person, error) { return you, nil }, // Serve's token keeps others out.
		Links: func(store.Record) []console.Link {
			return []console.Link{{Text: "Open the provider's dashboard", URL: dashboard.URL}}
		},
	}
	return console.Serve(ctx, "127.0.0.1:0", cfg, ready)
}

// openBrowser may fail, because the address is printed too.
func openBrowser(ctx context.Context, url string) {
	command := []string{"xdg-open", url}
	switch runtime.GOOS {
	case "darwin":
		command = []string{"open", url}
	case "windows":
		command = []string{"rundll32", "url.dll,FileProtocolHandler", url}
	}
	_ = exec.CommandContext(ctx, command[0], command[1:]...).Run() //nolint:gosec // The address is our own.
}
