package adaptertest

import (
	"context"
	"crypto/rand"
	"runtime/pprof"
	"strings"
)

const markLabel = "adaptertest"

// A mark is a profiler label. Goroutines inherit it, so it tells one check's goroutines from all others.
type mark string

func newMark() mark { return mark(rand.Text()) }

// on applies the mark only while f runs.
func (m mark) on(ctx context.Context, f func()) {
	pprof.Do(ctx, pprof.Labels(markLabel, string(m)), func(context.Context) { f() })
}

// left returns the stacks of the marked goroutines. It skips idle HTTP connections, which the application owns.
func (m mark) left() (stacks []string) {
	var all strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&all, 1); err != nil {
		return []string{err.Error()}
	}
	for stack := range strings.SplitSeq(all.String(), "\n\n") {
		if strings.Contains(stack, string(m)) && !strings.Contains(stack, "net/http.(*persistConn)") {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}
