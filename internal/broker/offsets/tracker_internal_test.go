package offsets

import (
	"bytes"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

var topic = [16]byte{1, 2, 3}

// model is a minimal reference implementation of Tracker.
type model struct {
	base, next int64
	open       map[int64]bool
}

func (m *model) advance() {
	for m.base < m.next && !m.open[m.base] {
		m.base++
	}
}

// Regardless of gaps in the offsets and the order in which records finish, the base must be the lowest unfinished
// offset, each record must be processed once, and the commit metadata must be accurate.
func TestTrackerAgainstAModel(t *testing.T) {
	t.Parallel()
	for seed := range basetest.Seeds(t, basetest.SeedCount(60, 300)) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		start := rnd.Int64N(1 << 40)
		tr, m := New(start, nil), &model{base: start, next: start, open: map[int64]bool{}}
		var open []int64
		stuck := rnd.IntN(2) == 0
		for range 3000 {
			if rnd.IntN(2) == 0 {
				offset := m.next
				if rnd.IntN(5) == 0 {
					offset += rnd.Int64N(200)
				}
				switch got := tr.Add(offset, 1); got {
				case Process:
					m.open[offset], m.next = true, offset+1
					open = append(open, offset)
					m.advance()
				case Skip:
					t.Fatalf("seed %d: new offset %d was skipped", seed, offset)
				}
			} else if len(open) > 0 {
				i := rnd.IntN(len(open))
				if stuck && i == 0 {
					continue
				}
				offset := open[i]
				open[i] = open[len(open)-1]
				open = open[:len(open)-1]
				delete(m.open, offset)
				before := m.base
				m.advance()
				if moved := tr.MarkDone(offset); moved != (m.base > before) {
					t.Fatalf("seed %d: MarkDone(%d) = %v, but base is %d (was %d)", seed, offset, moved, m.base, before)
				}
			}
			if base, _, _ := tr.CommitOffset(); base != m.base || tr.UnfinishedCount() != len(m.open) ||
				tr.NextOffset() != m.next {
				t.Fatalf("seed %d: base %d, open %d, next %d, want %d, %d, %d",
					seed, base, tr.UnfinishedCount(), tr.NextOffset(), m.base, len(m.open), m.next)
			}
		}
		m.wantRestored(t, tr, rnd)
	}
}

// wantRestored checks that the partition's next owner never skips an unfinished record, and that it skips every
// finished record as long as they all fit in the commit metadata.
func (m *model) wantRestored(t *testing.T, tr *Tracker, rnd *rand.Rand) {
	t.Helper()
	limit := 4096
	if rnd.IntN(3) == 0 {
		limit = rnd.IntN(200)
	}
	text := tr.encodeDoneOffsets(topic, limit, 0)
	if len(text) > limit {
		t.Fatalf("%d characters, want at most %d", len(text), limit)
	}
	restored, err := parseDoneOffsets(text, topic, m.base)
	if text != "" && err != nil {
		t.Fatal(err)
	}
	for what, next := range map[string]*Tracker{"metadata": New(m.base, restored), "kept": New(m.base, tr.Snapshot())} {
		for offset := m.base; offset < m.next; offset++ {
			took := next.Add(offset, 1)
			if m.open[offset] && took == Skip {
				t.Fatalf("%s: unfinished offset %d was skipped", what, offset)
			}
			if !m.open[offset] && took == Process && (what == "kept" || limit == 4096) {
				t.Fatalf("%s: finished offset %d was processed again", what, offset)
			}
		}
	}
}

// readAll adds the remaining offsets below end to tr and returns the ones that it did not skip.
func readAll(tr *Tracker, end int64) (taken []int64) {
	for offset := tr.NextOffset(); offset < end; offset++ {
		if tr.Add(offset, 1) == Process {
			taken = append(taken, offset)
		}
	}
	return taken
}

// handOver simulates a rebalance. It returns the tracker that the next owner would restore from tr's commit metadata.
func handOver(t *testing.T, tr *Tracker, delays RecordDelays) *Tracker {
	t.Helper()
	text := EncodeMetadata(tr, delays, topic, 4096)
	d, due := DecodeMetadata(text, topic, tr.base)
	if len(text) > 4096 || d == nil || len(delays) > 0 && len(due) == 0 {
		t.Fatalf("got %d characters with %d delays, want done offsets and delays to fit", len(text), len(due))
	}
	return New(tr.base, d)
}

func TestMetadataFitsScatteredOrDenseUnfinishedRecords(t *testing.T) {
	t.Parallel()
	for seed := range basetest.Seeds(t, 20) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		tr := New(0, nil)
		keep := rnd.Int64N(100) + 2 // On average, 1 in keep records stays unfinished.
		for _, offset := range readAll(tr, max(1000*keep, 1<<14))[1:] {
			if rnd.Int64N(keep) != 0 {
				tr.MarkDone(offset)
			}
		}
		if got := handOver(t, tr, nil).DoneAheadCount(); got != tr.DoneAheadCount() {
			t.Errorf("seed %d, %d unfinished: restored %d done offsets, want %d",
				seed, tr.UnfinishedCount(), got, tr.DoneAheadCount())
		}
	}
}

func TestForwardedRecordsAndLongDoneRangesSurviveRebalances(t *testing.T) {
	t.Parallel()
	const scattered, end = 150_000, 160_000
	forwarded := func(offset int64) bool { return offset < scattered && offset%900 == 7 }
	tr := New(0, nil)
	for owner, reads := range []int64{end, 0, 1000, end / 2, end, end} {
		var delays RecordDelays
		for _, offset := range readAll(tr, reads) {
			switch {
			case owner > 0 && (forwarded(offset) || offset >= scattered):
				t.Fatalf("owner %d processed offset %d again", owner, offset)
			case offset < scattered && offset%30 == 0:
				delays = delays.Add(offset, time.Unix(offset, 0))
			default:
				tr.markOffsetDone(offset, forwarded(offset))
			}
		}
		next := handOver(t, tr, delays)
		if reads == end && next.DoneAheadCount() == tr.DoneAheadCount() {
			t.Fatal("all done offsets fit in the metadata, so the test does not exercise truncation")
		}
		tr = next
	}
}

func TestMergeKeepsForwardedRecordsFromLaterEpoch(t *testing.T) {
	t.Parallel()
	before := New(0, nil)
	readAll(before, 2)
	before.MarkDone(1)
	between := New(0, before.Snapshot())
	readAll(between, 2)
	between.Add(2, 2)
	between.MarkForwarded(2)
	back := New(0, MergeDoneOffsets(before.Snapshot(), between.Snapshot()))
	if len(readAll(back, 2)) != 1 || back.Add(2, 2) != Skip {
		t.Error("a finished record was processed again")
	}
}

func TestUnmarkDoneLeavesOtherOffsetsDone(t *testing.T) {
	t.Parallel()
	tr := New(0, &DoneOffsets{Epoch: 1, done: rangeSet{newDoneRange(1, 9, true)}})
	tr.UnmarkDone(4)
	if got := readAll(tr, 9); !slices.Equal(got, []int64{0, 4}) {
		t.Errorf("got %v, want 0 and 4", got)
	}
}

// A new leader may reuse the offset of a lost record, so an offset that was marked done in an earlier leader epoch must
// not be skipped.
func TestDoneOffsetsDoNotApplyToLaterEpoch(t *testing.T) {
	t.Parallel()
	tr := New(10, nil)
	for offset := int64(10); offset < 20; offset++ {
		tr.Add(offset, 3)
	}
	tr.MarkDone(15)
	next := New(10, tr.Snapshot())
	for offset := int64(10); offset < 15; offset++ {
		next.Add(offset, 3)
	}
	if got := next.Add(15, 4); got != Process {
		t.Errorf("got %v for a new record at a reused offset, want Process", got)
	}
}

// A consumer that owns the partition only briefly, and reads just its first few records, must still pass on all the
// done offsets that it inherited from the previous owner.
func TestDoneOffsetsSurviveBriefAssignment(t *testing.T) {
	t.Parallel()
	const n = 5000
	long := New(0, nil)
	for offset := range int64(n) {
		long.Add(offset, 3)
		if offset%100 != 0 {
			long.MarkDone(offset)
		}
	}
	for read := range int64(3) {
		for _, how := range []string{"metadata", "kept", "both"} {
			known, err := parseDoneOffsets(long.encodeDoneOffsets(topic, 4096, 0), topic, 0)
			if err != nil {
				t.Fatal(err)
			}
			short := New(0, known)
			for offset := range read {
				short.Add(offset, 3)
				short.MarkDone(offset)
			}
			base, _, _ := short.CommitOffset()
			next := New(base, short.Snapshot())
			if how != "kept" {
				d, err := parseDoneOffsets(short.encodeDoneOffsets(topic, 4096, 0), topic, base)
				if err != nil {
					t.Fatalf("after reading %d records: %v", read, err)
				}
				if how == "both" {
					d = MergeDoneOffsets(New(base, nil).Snapshot(), d)
				}
				next = New(base, d)
			}
			for offset := base; offset < n; offset++ {
				if got := next.Add(offset, 3); (got == Skip) != (offset%100 != 0) {
					t.Fatalf("%s, after reading %d records: got %v for offset %d", how, read, got, offset)
				}
			}
		}
	}
}

func TestForeignMetadataIsIgnored(t *testing.T) {
	t.Parallel()
	tr := New(10, nil)
	for offset := int64(10); offset < 20; offset++ {
		tr.Add(offset, 3)
	}
	tr.MarkDone(15)
	text := tr.encodeDoneOffsets(topic, 4096, 0)
	if _, err := parseDoneOffsets(text, topic, 10); err != nil {
		t.Fatal(err)
	}
	other := topic
	other[0]++
	for name, try := range map[string]func() (*DoneOffsets, error){
		"another topic":   func() (*DoneOffsets, error) { return parseDoneOffsets(text, other, 10) },
		"another offset":  func() (*DoneOffsets, error) { return parseDoneOffsets(text, topic, 11) },
		"group member ID": func() (*DoneOffsets, error) { return parseDoneOffsets("kgo-1234", topic, 10) },
		"none":            func() (*DoneOffsets, error) { return parseDoneOffsets("", topic, 10) },
		"truncated":       func() (*DoneOffsets, error) { return parseDoneOffsets(text[:len(text)-3], topic, 10) },
		"corrupted character": func() (*DoneOffsets, error) {
			return parseDoneOffsets(text[:len(versionPrefix)+9]+"x"+text[len(versionPrefix)+10:], topic, 10)
		},
		"version prefix only": func() (*DoneOffsets, error) { return parseDoneOffsets(versionPrefix, topic, 10) },
		"a negative offset":   func() (*DoneOffsets, error) { return parseDoneOffsets(text, topic, -1) },
	} {
		if d, err := try(); err == nil {
			t.Errorf("%s: parsed %d done offsets, want an error", name, d.done.countOffsets())
		}
	}
}

// Merging two snapshots of a partition yields the union of their done offsets.
func TestMergeReturnsUnionOfDoneOffsets(t *testing.T) {
	t.Parallel()
	a, b := New(10, nil), New(12, nil)
	for offset := int64(10); offset < 90; offset++ {
		a.Add(offset, 1)
	}
	for offset := int64(12); offset < 200; offset++ {
		b.Add(offset, 1)
	}
	a.MarkDone(80)
	b.MarkDone(100)
	for name, d := range map[string]*DoneOffsets{
		"a, b": MergeDoneOffsets(a.Snapshot(), b.Snapshot()), "b, a": MergeDoneOffsets(b.Snapshot(), a.Snapshot()),
	} {
		next := New(10, d)
		for offset := int64(10); offset < 200; offset++ {
			done := offset < 12 || offset == 80 || offset == 100
			if got := next.Add(offset, 1); (got == Skip) != done {
				t.Errorf("%s: got %v for offset %d, want skipped=%v", name, got, offset, done)
			}
		}
	}
	if MergeDoneOffsets(nil, a.Snapshot()).done.countOffsets() != 1 ||
		MergeDoneOffsets(a.Snapshot(), nil).done.countOffsets() != 1 ||
		MergeDoneOffsets(nil, nil) != nil {
		t.Error("merging with nil changed the done offsets")
	}
}

// FuzzParse adds a valid checksum to each input, because otherwise none of them would reach the parser.
func FuzzParse(f *testing.F) {
	const most = math.MaxInt64
	for _, numbers := range [][]int64{
		{}, {1, 1}, {2, 2, 5, 2, 9, 1}, {2, 2, 5, 2, 3, 9}, {2, 2}, {most}, {2, 1, most, 1}, {2, most, most, 1},
	} {
		var s bitStream
		for _, n := range numbers {
			s.write(n)
		}
		f.Add(append(make([]byte, epochSize), s.data...), int64(0))
	}
	f.Add(append(make([]byte, epochSize+8), bytes.Repeat([]byte{0xff}, 9)...), int64(7)) // more than 64 bits
	f.Fuzz(func(t *testing.T, body []byte, base int64) {
		DecodeMetadata(versionPrefix+string(body), topic, base)
		text := encodeWithChecksum(slices.Clone(body), topic, base)
		d, _ := DecodeMetadata(versionPrefix+text+delaysSeparator+text, topic, base)
		if d == nil || len(d.done) == 0 {
			return
		}
		end := base - 1
		for _, r := range d.done {
			if r.from <= end || r.to <= r.from {
				t.Fatalf("got ranges %v above %d, want them sorted and non-adjacent", d.done, base)
			}
			end = r.to
		}
		again, _ := DecodeMetadata(EncodeMetadata(New(base, d), nil, topic, 1<<24), topic, base)
		if !reflect.DeepEqual(again, d) {
			t.Errorf("got %v, want %v", again, d)
		}
	})
}

func BenchmarkTracker(b *testing.B) {
	tr := New(0, nil)
	const behind = 256
	var offset int64
	for b.Loop() {
		tr.Add(offset, 1)
		if offset >= behind {
			tr.MarkDone(offset - behind)
		}
		offset++
	}
}
