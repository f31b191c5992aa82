package console_test

import (
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

func TestInvisibleCharactersOfALabelAreSpelledOut(t *testing.T) {
	scene(t, func(_ *testing.T, w *world) {
		w.Edit("order-17", func(r *store.Record) { r.Labels = map[string]string{"to\u00ad": "A\u200cB\n\x1b<b>"} })
		for _, path := range []string{"", operation("order-17")} {
			w.Open(path).Has(`to\u00ad`, `A\u200cB\u000a\u001b`).Lacks("\u200c").Lacks("\u00ad").Lacks("\x1b")
		}
	})
}

// The error may quote the body, and whoever reads a body must leave an audit entry.
func TestNoPageShowsADecodersError(t *testing.T) {
	scene(t, func(_ *testing.T, w *world) {
		const secret = "DE8937"
		w.Edit("order-17", func(r *store.Record) {
			exhausted(r)
			r.Reason = engine.DecodingFailed(errors.New("no schema for " + secret)).Error()
		})
		w.Queue.Add("order-17")
		pass(time.Minute)
		w.Open("").Has("the decoder failed").Lacks(secret)
		w.Open(operation("order-17")).Has("the decoder failed").Lacks(secret).
			Click("Nobody needs it any more").Lacks(secret)
		look(w).Lacks(secret).Click("order-17").Has("the decoder failed").Lacks(secret)
	})
}

func TestAScopedConsoleDoesNotTellTheSizeOfTheTable(t *testing.T) {
	const search = "search?q=hash:0123456789abcdef"
	scene(t, func(_ *testing.T, w *world) {
		w.Open(search).Lacks("The table holds").Press("Start the scan")
		pass(time.Minute)
		w.Open("scan").Has("No record has this hash").Lacks("records read")
	}, func(c *console.Config) {
		c.Scope.Operation, c.Hosts = consoletest.Key("").Operation, []string{"localhost"}
	})
}
