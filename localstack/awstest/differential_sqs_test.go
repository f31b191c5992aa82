//go:build integration

package awstest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/localstack/awstest"
)

const sqsCalls = 400

// longTimeout is a visibility timeout, in seconds, that is too long to expire during a test. Time-dependent behavior is
// covered by the tests that use fake time.
const longTimeout = 600

func TestSQSMatchesOtherEmulators(t *testing.T) {
	t.Parallel()
	url, name := endpointOf(t, "CLAIMONCE_SQS_ENDPOINT")
	for kind, attrs := range map[string]map[string]string{
		"standard": {"VisibilityTimeout": fmt.Sprint(longTimeout)},
		"fifo":     {"VisibilityTimeout": fmt.Sprint(longTimeout), "FifoQueue": "true"},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			p := newDiffer(t, name, knownSQS(name, kind))
			queue := fmt.Sprintf("differential-%s-%d", kind, time.Now().UnixNano())
			if kind == "fifo" {
				queue += ".fifo"
			}
			ours := newTestQueue(t, sqs.NewFromConfig(configOf(awstest.New())), queue, attrs)
			theirs := newTestQueue(t, sqs.NewFromConfig(configAt(url)), queue, attrs)
			w := &queueWalk{differ: p, ours: ours, theirs: theirs, fifo: kind == "fifo", group: map[int]string{}}
			for range sqsCalls {
				w.step()
			}
			p.finish()
		})
	}
}

// queueWalk makes the same random calls to both SQS servers, choosing them based on the state of the awstest queue. It
// keeps at most ten messages in the queue, so that a single receive must return every available message, whatever order
// a server picks them in.
type queueWalk struct {
	*differ

	ours, theirs *testQueue
	fifo         bool
	sent         int
	group        map[int]string // group ID by message number; FIFO queues only
}

// groupHasOthersInFlight reports whether another message in m's group is also in flight.
func (w *queueWalk) groupHasOthersInFlight(m int, held []int) bool {
	return slices.ContainsFunc(held, func(o int) bool { return o != m && w.group[o] == w.group[m] })
}

func (w *queueWalk) step() {
	held := w.ours.numbers(w.ours.held)
	released := w.ours.numbers(w.ours.released)
	gone := w.ours.numbers(w.ours.gone)
	switch n := w.IntN(20); {
	case n < 7 && len(w.ours.alive) < 10:
		w.send()
	case n < 11:
		w.both("receive", "receive", func(s *testQueue) string { return s.receive(w.fifo) })
	case n < 13 && len(held) > 0:
		m := choose(w.differ, held)
		w.both("delete", fmt.Sprintf("delete m%d", m), func(s *testQueue) string { return s.remove(m, s.held) })
	case n < 15 && len(held) > 0:
		m := choose(w.differ, held)
		if w.known.leavesOut("release-of-several") && w.groupHasOthersInFlight(m, held) {
			return
		}
		w.both("release", fmt.Sprintf("release m%d", m), func(s *testQueue) string { return s.hide(m, s.held, 0) })
	case n < 16 && len(held) > 0:
		m := choose(w.differ, held)
		w.both("extend", fmt.Sprintf("extend m%d", m), func(s *testQueue) string {
			return s.hide(m, s.held, longTimeout)
		})
	case n < 17 && len(gone) > 0:
		m := choose(w.differ, gone)
		w.both("delete-again", fmt.Sprintf("delete m%d again", m), func(s *testQueue) string {
			return s.remove(m, s.gone)
		})
	case n < 18 && len(released) > 0:
		m := choose(w.differ, released)
		w.both("extend-released", fmt.Sprintf("extend released m%d", m), func(s *testQueue) string {
			return s.hide(m, s.released, longTimeout)
		})
		// Release the message again, so that a server that accepted the extension does not diverge.
		w.ours.hide(m, w.ours.released, 0)
		w.theirs.hide(m, w.theirs.released, 0)
	case n < 19:
		w.invalid()
	default:
		w.both("counts", "counts", (*testQueue).counts)
	}
}

func (w *queueWalk) both(kind, call string, do func(*testQueue) string) {
	w.Helper()
	w.compare(kind, call, do(w.ours), do(w.theirs))
}

func (w *queueWalk) send() {
	w.sent++
	number := w.sent
	in := &sqs.SendMessageInput{
		MessageBody: aws.String(fmt.Sprintf("m%d", number)),
		MessageAttributes: map[string]types.MessageAttributeValue{
			"number": {DataType: aws.String("Number"), StringValue: aws.String(fmt.Sprint(number))},
		},
	}
	kind := "send"
	if w.fifo {
		in.MessageGroupId = aws.String(choose(w.differ, []string{"a", "b", "c"}))
		w.group[number] = *in.MessageGroupId
		id := number
		if number > 1 && w.IntN(4) == 0 && !w.known.leavesOut("send-duplicate") {
			id = 1 + w.IntN(number-1)
			kind = "send-duplicate"
		}
		in.MessageDeduplicationId = aws.String(fmt.Sprint("d", id))
	}
	w.both(kind, fmt.Sprintf("%s m%d %s/%s",
		kind, number, aws.ToString(in.MessageGroupId), aws.ToString(in.MessageDeduplicationId)),
		func(s *testQueue) string { return s.send(number, in) })
}

// invalid makes a call that breaks one rule of the API.
func (w *queueWalk) invalid() {
	attr := func(typ, value string) map[string]types.MessageAttributeValue {
		return map[string]types.MessageAttributeValue{"x": {DataType: &typ, StringValue: &value}}
	}
	eleven := map[string]types.MessageAttributeValue{}
	for i := range 11 {
		eleven[fmt.Sprint("x", i)] = attr("String", "v")["x"]
	}
	fault := choose(w.differ, []struct {
		name string
		in   sqs.SendMessageInput
	}{
		{"empty-body", sqs.SendMessageInput{MessageBody: aws.String("")}},
		{"control-character", sqs.SendMessageInput{MessageBody: aws.String("a\x01")}},
		{"too-large", sqs.SendMessageInput{MessageBody: aws.String(strings.Repeat("x", 1<<20+1))}},
		{"long-delay", sqs.SendMessageInput{MessageBody: aws.String("x"), DelaySeconds: 901}},
		{"eleven-attributes", sqs.SendMessageInput{MessageBody: aws.String("x"), MessageAttributes: eleven}},
		{"type-of-attribute", sqs.SendMessageInput{MessageBody: aws.String("x"), MessageAttributes: attr("Text", "v")}},
		{"empty-attribute", sqs.SendMessageInput{MessageBody: aws.String("x"), MessageAttributes: attr("String", "")}},
		{"no-number", sqs.SendMessageInput{MessageBody: aws.String("x"), MessageAttributes: attr("Number", "one")}},
		{"no-group", sqs.SendMessageInput{MessageBody: aws.String("x")}},
	})
	if fault.name == "no-group" && !w.fifo {
		return
	}
	if w.fifo && fault.name != "no-group" {
		fault.in.MessageGroupId, fault.in.MessageDeduplicationId = aws.String("z"), aws.String("invalid")
	}
	w.both("invalid-"+fault.name, "send with "+fault.name, func(s *testQueue) string { return s.trySend(&fault.in) })
}

// testQueue tracks the queue on one of the two servers. Messages are identified by the number in their body.
type testQueue struct {
	t              *testing.T
	client         *sqs.Client
	url, spare     string          // the spare queue is the target of invalid sends and is never read
	ids            map[string]int  // message number by MessageId
	alive          map[int]bool    // sent and not deleted
	held           map[int]*string // receipt handles of in-flight messages
	released, gone map[int]*string // last receipt handles of released and deleted messages
}

func newTestQueue(t *testing.T, client *sqs.Client, queue string, attrs map[string]string) *testQueue {
	t.Helper()
	var urls []string
	for _, name := range []string{queue, "spare-" + queue} {
		out, err := client.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: &name, Attributes: attrs})
		if err != nil {
			t.Fatal(err)
		}
		urls = append(urls, *out.QueueUrl)
	}
	return &testQueue{
		t: t, client: client, url: urls[0], spare: urls[1], ids: map[string]int{}, alive: map[int]bool{},
		held: map[int]*string{}, released: map[int]*string{}, gone: map[int]*string{},
	}
}

// trySend sends a message that SQS would reject. It uses the spare queue in case the server accepts the message.
func (s *testQueue) trySend(in *sqs.SendMessageInput) string {
	call := *in
	call.QueueUrl = &s.spare
	_, err := s.client.SendMessage(s.t.Context(), &call)
	return resultCode(err)
}

// send sends a message. It detects deduplication from the response, because SQS returns the original message's ID for a
// duplicate.
func (s *testQueue) send(number int, in *sqs.SendMessageInput) string {
	call := *in
	call.QueueUrl = &s.url
	out, err := s.client.SendMessage(s.t.Context(), &call)
	if err != nil {
		return resultCode(err)
	}
	if first, duplicate := s.ids[*out.MessageId]; duplicate {
		return fmt.Sprintf("duplicate of m%d", first)
	}
	s.ids[*out.MessageId] = number
	s.alive[number] = true
	return "ok"
}

// receive receives messages and formats the body, receive count and attribute of each. For a FIFO queue, it preserves
// the order within each group.
func (s *testQueue) receive(fifo bool) string {
	out, err := s.client.ReceiveMessage(s.t.Context(), &sqs.ReceiveMessageInput{
		QueueUrl: &s.url, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
	})
	if err != nil {
		return resultCode(err)
	}
	groups := map[string][]string{}
	var all []string
	for _, m := range out.Messages {
		var number int
		if _, err := fmt.Sscanf(*m.Body, "m%d", &number); err != nil {
			return "unexpected message body: " + *m.Body
		}
		delete(s.released, number)
		s.held[number] = m.ReceiptHandle
		text := fmt.Sprintf("%s#%s/%s",
			*m.Body, m.Attributes["ApproximateReceiveCount"], aws.ToString(m.MessageAttributes["number"].StringValue))
		group := m.Attributes["MessageGroupId"]
		groups[group] = append(groups[group], text)
		all = append(all, text)
	}
	if fifo {
		return fmt.Sprint(groups)
	}
	return sorted(all)
}

func (s *testQueue) remove(number int, from map[int]*string) string {
	_, err := s.client.DeleteMessage(s.t.Context(),
		&sqs.DeleteMessageInput{QueueUrl: &s.url, ReceiptHandle: from[number]})
	if err == nil {
		handle := from[number]
		delete(from, number)
		delete(s.alive, number)
		s.gone[number] = handle
	}
	return resultCode(err)
}

func (s *testQueue) hide(number int, of map[int]*string, seconds int32) string {
	handle := of[number]
	_, err := s.client.ChangeMessageVisibility(s.t.Context(), &sqs.ChangeMessageVisibilityInput{
		QueueUrl: &s.url, ReceiptHandle: handle, VisibilityTimeout: seconds,
	})
	if err == nil && seconds == 0 {
		delete(s.held, number)
		s.released[number] = handle
	}
	return resultCode(err)
}

func (s *testQueue) counts() string {
	out, err := s.client.GetQueueAttributes(s.t.Context(), &sqs.GetQueueAttributesInput{
		QueueUrl: &s.url, AttributeNames: []types.QueueAttributeName{"All"},
	})
	if err != nil {
		return resultCode(err)
	}
	return out.Attributes["ApproximateNumberOfMessages"] + " visible, " +
		out.Attributes["ApproximateNumberOfMessagesNotVisible"] + " in flight"
}

func (s *testQueue) numbers(of map[int]*string) []int {
	var list []int
	for n := range s.sentUpTo() {
		if of[n] != nil {
			list = append(list, n)
		}
	}
	return list
}

// sentUpTo returns one more than the highest message number. Iterating up to it, rather than over a map, ensures that a
// given seed always produces the same calls.
func (s *testQueue) sentUpTo() int {
	top := 0
	for _, n := range s.ids {
		top = max(top, n)
	}
	return top + 1
}
