package sqsd_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// model is a reference queue that is simple enough to be obviously correct: a list that is scanned on every operation.
type model struct {
	list        []*modelMsg
	readyGroups []string // groups with a deliverable message, longest-waiting first
	now         time.Time
	serial      int
}

type modelMsg struct {
	body, group, handle string
	serial, receives    int
	visible             time.Time
	flying              bool
}

func (k *modelMsg) inFlight(now time.Time) bool { return k.flying && k.visible.After(now) }

// blocked reports whether an older message in k's group is in flight or delayed.
func (m *model) blocked(k *modelMsg) bool {
	return slices.ContainsFunc(m.list, func(o *modelMsg) bool {
		return k.group != "" && o.group == k.group && o.serial < k.serial && o.visible.After(m.now)
	})
}

func (m *model) ready() []*modelMsg {
	var out []*modelMsg
	for _, k := range m.list {
		if !k.visible.After(m.now) && !m.blocked(k) {
			out = append(out, k)
		}
	}
	return out
}

// updateReadyGroups removes blocked groups from readyGroups and appends groups that have become ready.
func (m *model) updateReadyGroups() {
	ready := m.ready()
	m.readyGroups = slices.DeleteFunc(m.readyGroups, func(group string) bool {
		return !slices.ContainsFunc(ready, func(k *modelMsg) bool { return k.group == group })
	})
	for _, k := range ready {
		if !slices.Contains(m.readyGroups, k.group) {
			m.readyGroups = append(m.readyGroups, k.group)
		}
	}
}

func (m *model) counts() string {
	visible, inFlight, delayed := 0, 0, 0
	for _, k := range m.list {
		switch {
		case k.inFlight(m.now):
			inFlight++
		case k.visible.After(m.now):
			delayed++
		default:
			visible++
		}
	}
	return fmt.Sprint(visible, inFlight, delayed)
}

// randomWalk applies the same random operations to a queue and to the model.
type randomWalk struct {
	*harness

	queue string
	fifo  bool
	rand  *rand.Rand
	m     model
	past  []*modelMsg // snapshots of received messages; some of their receipt handles are stale
}

func TestQueueAgainstModel(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"q", "q.fifo"} {
		for seed := range basetest.Seeds(t, basetest.SeedCount(2, 8)) {
			t.Run(fmt.Sprint(name, seed), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					w := &randomWalk{
						harness: newHarness(t), queue: url + name, fifo: name != "q",
						rand: rand.New(rand.NewPCG(seed, 1)),
					}
					attributes := fields{"VisibilityTimeout": "30"}
					if w.fifo {
						attributes["FifoQueue"] = "true"
					}
					w.call("CreateQueue", fields{"QueueName": name, "Attributes": attributes})
					for range 400 {
						w.step()
					}
				})
			})
		}
	}
}

func (w *randomWalk) step() {
	w.Helper()
	w.m.now = time.Now()
	switch w.rand.IntN(10) {
	case 0, 1, 2:
		w.send()
	case 3, 4, 5:
		w.receive()
	case 6:
		w.erase()
	case 7:
		w.hide()
	default:
		for range w.rand.IntN(20) {
			time.Sleep(time.Second)
			w.m.now = time.Now()
			w.m.updateReadyGroups()
		}
	}
	w.m.updateReadyGroups()
	a := w.call("GetQueueAttributes",
		fields{"QueueUrl": w.queue, "AttributeNames": []string{"All"}})["Attributes"].(fields)
	const prefix = "ApproximateNumberOfMessages"
	if got := fmt.Sprint(a[prefix], " ", a[prefix+"NotVisible"], " ", a[prefix+"Delayed"]); got != w.m.counts() {
		w.Fatalf("visible, in flight, delayed: got %s, want %s", got, w.m.counts())
	}
}

func (w *randomWalk) send() {
	w.m.serial++
	k := &modelMsg{body: fmt.Sprint(w.m.serial), serial: w.m.serial}
	in := fields{"QueueUrl": w.queue, "MessageBody": k.body}
	delay := w.rand.IntN(3) * 10
	k.visible = w.m.now.Add(time.Duration(delay) * time.Second)
	if w.fifo {
		k.group = fmt.Sprint("g", w.rand.IntN(3))
		in["MessageGroupId"], in["MessageDeduplicationId"] = k.group, k.body
		w.call("SetQueueAttributes", fields{
			"QueueUrl": w.queue, "Attributes": fields{"DelaySeconds": fmt.Sprint(delay)},
		})
	} else {
		in["DelaySeconds"] = delay
	}
	w.call("SendMessage", in)
	w.m.list = append(w.m.list, k)
}

func (w *randomWalk) receive() {
	w.Helper()
	limit, hidden := 1+w.rand.IntN(4), w.rand.IntN(40)
	want := w.m.ready()
	slices.SortStableFunc(want, func(a, b *modelMsg) int {
		return cmp.Compare(slices.Index(w.m.readyGroups, a.group), slices.Index(w.m.readyGroups, b.group))
	})
	want = want[:min(limit, len(want))]
	got, _ := w.call("ReceiveMessage", fields{
		"QueueUrl": w.queue, "MaxNumberOfMessages": limit,
		"VisibilityTimeout": hidden, "AttributeNames": []string{"All"},
	})["Messages"].([]any)
	if len(got) != len(want) {
		w.Fatalf("got %d messages, want %d", len(got), len(want))
	}
	for i, k := range want {
		m := got[i].(fields)
		k.receives++
		if m["Body"] != k.body || m["Attributes"].(fields)["ApproximateReceiveCount"] != fmt.Sprint(k.receives) {
			w.Fatalf("got %v, want body %s with receive count %d", m, k.body, k.receives)
		}
		k.handle = m["ReceiptHandle"].(string)
		k.visible, k.flying = w.m.now.Add(time.Duration(hidden)*time.Second), true
		w.m.readyGroups = append(slices.DeleteFunc(w.m.readyGroups, func(group string) bool {
			return group == k.group
		}), k.group)
		old := *k
		w.past = append(w.past, &old)
	}
}

// pick returns a random recent receipt handle and its message, which is nil if it has been deleted. The handle is empty
// if nothing has been received yet.
func (w *randomWalk) pick() (handle string, k *modelMsg) {
	if len(w.past) == 0 {
		return "", nil
	}
	p := w.past[max(0, len(w.past)-1-w.rand.IntN(8))]
	if i := slices.IndexFunc(w.m.list, func(k *modelMsg) bool { return k.serial == p.serial }); i >= 0 {
		return p.handle, w.m.list[i]
	}
	return p.handle, nil
}

func (w *randomWalk) erase() {
	w.Helper()
	handle, k := w.pick()
	if handle == "" {
		return
	}
	in := fields{"QueueUrl": w.queue, "ReceiptHandle": handle}
	if k != nil && w.fifo && (k.handle != handle || !k.inFlight(w.m.now)) {
		w.wantCode("DeleteMessage", in, "InvalidParameterValue")
		return
	}
	w.call("DeleteMessage", in)
	if k != nil && k.handle == handle {
		w.m.list = slices.DeleteFunc(w.m.list, func(o *modelMsg) bool { return o == k })
	}
}

func (w *randomWalk) hide() {
	w.Helper()
	handle, k := w.pick()
	if handle == "" {
		return
	}
	seconds := w.rand.IntN(40)
	in := fields{"QueueUrl": w.queue, "ReceiptHandle": handle, "VisibilityTimeout": seconds}
	switch {
	case k == nil:
		w.wantCode("ChangeMessageVisibility", in, "InvalidParameterValue")
	case w.fifo && (k.handle != handle || !k.inFlight(w.m.now)):
		w.wantCode("ChangeMessageVisibility", in, "com.amazonaws.sqs#MessageNotInflight")
	default:
		w.call("ChangeMessageVisibility", in)
		k.visible = w.m.now.Add(time.Duration(seconds) * time.Second)
	}
}
