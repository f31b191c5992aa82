package offsets

import "testing"

// A partitionLog models the true state of a partition's records, independent of which consumer owns the partition.
type partitionLog struct {
	epoch   int32
	records map[int64]*recordState
}

type recordState struct {
	epoch      int32
	gone, done bool
	forwarded  bool // copied to another topic, and included in the metadata of every commit since
}

func (l *partitionLog) at(offset int64) *recordState {
	r, ok := l.records[offset]
	if !ok {
		r = &recordState{epoch: l.epoch}
		l.records[offset] = r
	}
	return r
}

// An owner simulates the consumer that owns the partition. It polls records in order and finishes them in any order.
type owner struct {
	t       *testing.T
	log     *partitionLog
	tracker *Tracker
	from    int64 // offsets below this have already been verified
	next    int64
	open    []int64
}

func (o *owner) own(base int64, restored *DoneOffsets) {
	o.tracker, o.from, o.next, o.open = New(base, restored), base, base, nil
}

func (o *owner) poll() {
	for o.log.at(o.next).gone {
		o.next++
	}
	switch r := o.log.at(o.next); o.tracker.Add(o.next, r.epoch) {
	case Process:
		if r.forwarded {
			o.t.Fatalf("offset %d was redelivered after being forwarded", o.next)
		}
		o.open = append(o.open, o.next)
	case Skip:
		if !r.done {
			o.t.Fatalf("offset %d was skipped but never processed", o.next)
		}
	}
	o.next++
}

func (o *owner) finish(i int) {
	if len(o.open) == 0 {
		return
	}
	forwarded := i%3 == 1
	i %= len(o.open)
	o.log.at(o.open[i]).done = true
	o.log.at(o.open[i]).forwarded = forwarded
	before := o.tracker.MetadataUsage(4096)
	o.tracker.markOffsetDone(o.open[i], forwarded)
	if after := o.tracker.MetadataUsage(4096); !forwarded && after > before {
		o.t.Fatalf("acking offset %d increased metadata usage from %v to %v", o.open[i], before, after)
	}
	o.open = append(o.open[:i], o.open[i+1:]...)
}

// committed returns the commit offset after checking that every record below it is either done or compacted away.
func (o *owner) committed() int64 {
	base, _, _ := o.tracker.CommitOffset()
	for ; o.from < base; o.from++ {
		if r := o.log.at(o.from); !r.gone && !r.done {
			o.t.Fatalf("commit offset is %d, but offset %d is not done", base, o.from)
		}
	}
	return base
}

// FuzzHandOver passes a partition through a series of owners, each resuming from the previous owner's commit. Along the
// way, records are compacted away and new leaders overwrite the tail of the log. An unprocessed record must never be
// skipped.
func FuzzHandOver(f *testing.F) {
	f.Add([]byte{0, 0, 0, 6, 3, 0, 0}, 4096)
	f.Add([]byte{0, 0, 0, 0, 10, 6, 7, 0, 0, 0}, 4096)    // truncated log
	f.Add([]byte{0, 253, 0, 253, 0, 2, 2, 3, 0, 0}, 4096) // large gaps between offsets
	f.Add([]byte{0, 1, 0, 1, 0, 1, 0, 6, 6, 3, 0, 3, 0, 0}, 40)
	f.Fuzz(func(t *testing.T, script []byte, limit int) {
		if len(script) > 500 || limit < 0 || limit > 5000 {
			t.Skip()
		}
		o := &owner{t: t, log: &partitionLog{records: map[int64]*recordState{}}}
		o.own(1000, nil)
		for _, b := range script {
			switch n := int(b >> 2); b & 3 {
			case 0:
				o.poll()
			case 1:
				for end := o.next + int64(n*n); o.next < end; o.next++ {
					o.log.at(o.next).gone = true
				}
			case 2:
				o.finish(n)
			case 3:
				base, text := o.committed(), o.tracker.encodeDoneOffsets(topic, limit, 0)
				if len(text) > limit {
					t.Fatalf("%d characters of metadata, want at most %d", len(text), limit)
				}
				restored, err := parseDoneOffsets(text, topic, base)
				if text != "" && err != nil {
					t.Fatalf("the next owner cannot read %q: %v", text, err)
				}
				if n > 0 || o.tracker.MetadataUsage(limit) >= 1 {
					for _, r := range o.log.records {
						r.forwarded = false
					}
				}
				if n > 0 {
					o.log.replaceTail(base+int64(n), o.next)
				}
				o.own(base, restored)
			}
		}
		for len(o.open) > 0 {
			o.finish(0)
		}
		if base := o.committed(); base != o.next && o.tracker.NextOffset() > base {
			t.Fatalf("all records are done, but the commit offset is %d, want %d", base, o.next)
		}
	})
}

// replaceTail simulates log truncation by replacing the records in [from, end) with new ones from the next leader
// epoch.
func (l *partitionLog) replaceTail(from, end int64) {
	l.epoch++
	for ; from < end; from++ {
		r := l.at(from)
		r.epoch, r.gone, r.done = l.epoch, false, false
	}
}
