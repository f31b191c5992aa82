package simulation_test

import (
	"flag"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

var (
	oneSeed = flag.Int64("seed", -1, "blow this storm only, and print all that happened")
	seeds   = flag.Uint64("seeds", defaultSeeds, "how many storms")
)

// tooLong is for a storm that takes a second at most, on a machine that does much else.
const tooLong = 5 * time.Minute

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // worlds are small and many
	debug.SetTraceback("all")
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

// Whatever a storm did, in the end each operation took effect as docs/guarantees.md promises, and nothing is lost or
// left.
func TestStorms(t *testing.T) {
	t.Parallel()
	all := rows()
	totals := make([]tally, len(all))
	chosen := basetest.Seeds(t, *seeds)
	if *oneSeed >= 0 {
		chosen = slices.Values([]uint64{uint64(*oneSeed)})
	} else {
		t.Cleanup(func() { basetest.ProofTable(t, "\n"+table(all, totals)) }) // when all of them are done
	}
	for i, r := range all {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			for seed := range chosen {
				if seed%uint64(len(all)) == uint64(i) && !t.Failed() {
					totals[i].add(blow(t, seed, r))
				}
			}
		})
	}
}

func blow(t *testing.T, seed uint64, r row) tally {
	t.Helper()
	hangs := time.AfterFunc(tooLong, func() {
		panic(
			fmt.Sprintf(
				"seed %d, %s, does not end: somebody does something again and again, and fake time stands still",
				seed, r.name))
	})
	defer hangs.Stop()
	h := simulate(t, seed, r, planted{})
	wrong := h.complaints()
	if len(wrong) > 0 || *oneSeed >= 0 {
		t.Logf("seed %d, %s\n%s", seed, r.name, h.of(len(wrong) == 0))
	}
	if len(wrong) > 0 {
		t.Errorf("%s\nagain: go test ./proof/simulation -run TestStorms -seed %d", strings.Join(wrong, "\n"), seed)
	}
	return h.tally
}

func table(all []row, totals []tally) string {
	var b strings.Builder
	sum := tally{}
	fmt.Fprintf(&b, "%d storms of %d operations each\n%9s%9s%9s%9s%9s%9s\n",
		*seeds, operations, "messages", "runs", "troubles", "deaths", "pauses", "clocks")
	line := func(t tally, name string) {
		fmt.Fprintf(&b, "%9d%9d%9d%9d%9d%9d  %s\n", t.asked, t.runs, t.troubles, t.deaths, t.pauses, t.clocks, name)
	}
	for i, r := range all {
		line(totals[i], r.name)
		sum.add(totals[i])
	}
	line(sum, "in all")
	return b.String()
}
