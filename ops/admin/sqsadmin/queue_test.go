package sqsadmin_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/admin/sqsadmin"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// sharedQueues are the queues "refunds" and "other", which share the dead-letter queue "dead".
type sharedQueues struct {
	t      *testing.T
	server *awstest.Server
	client *awssqs.Client
	urls   map[string]string
}

func newSharedQueues(t *testing.T) sharedQueues {
	s := sharedQueues{t: t, server: awstest.New(), urls: map[string]string{}}
	s.client = awssqs.New(awssqs.Options{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: s.server.Client(),
	})
	create := func(name string, attributes map[string]string) {
		in := &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes}
		out, err := s.client.CreateQueue(t.Context(), in)
		basetest.Must(t, err)
		s.urls[name] = *out.QueueUrl
	}
	const policy = `{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:dead","maxReceiveCount":1}`
	create("dead", nil)
	create("refunds", map[string]string{"RedrivePolicy": policy})
	create("other", map[string]string{"RedrivePolicy": policy})
	return s
}

// addDeadLetter adds a message to the dead-letter queue. If movedFrom is set, SQS moves the message from that queue. If
// source is set, the message has the attribute that a worker of that queue writes.
func (s sharedQueues) addDeadLetter(movedFrom, source string) {
	in := &awssqs.SendMessageInput{QueueUrl: new(s.urls["dead"]), MessageBody: new("{}")}
	if movedFrom != "" {
		in.QueueUrl = new(s.urls[movedFrom])
	}
	if source != "" {
		in.MessageAttributes = map[string]types.MessageAttributeValue{
			deadletter.AttributeSource: {DataType: new("String"), StringValue: &source},
		}
	}
	_, err := s.client.SendMessage(s.t.Context(), in)
	basetest.Must(s.t, err)
	for len(s.server.Messages("dead")) == 0 {
		_, err := s.client.ReceiveMessage(s.t.Context(), &awssqs.ReceiveMessageInput{QueueUrl: in.QueueUrl})
		basetest.Must(s.t, err)
		time.Sleep(time.Minute)
	}
}

func TestRedriverChecksWhichQueueADeadLetterCameFrom(t *testing.T) {
	t.Parallel()
	renamed := []string{"other"}
	for name, c := range map[string]struct {
		movedFrom, source string
		formerNames       []string
		wantRedriven      bool
	}{
		"written by this queue's worker":       {source: "refunds", wantRedriven: true},
		"moved from this queue":                {movedFrom: "refunds", wantRedriven: true},
		"moved from this queue, stale source":  {movedFrom: "refunds", source: "other", wantRedriven: true},
		"unknown origin":                       {wantRedriven: true},
		"written by another queue's worker":    {source: "other"},
		"moved from another queue":             {movedFrom: "other"},
		"moved from another, stale source":     {movedFrom: "other", source: "refunds"},
		"written by the former queue's worker": {source: "other", formerNames: renamed, wantRedriven: true},
		"moved from the former queue":          {movedFrom: "other", formerNames: renamed, wantRedriven: true},
		"written by a third queue's worker":    {source: "mail", formerNames: renamed},
		// In these cases, "other" is itself a shared dead-letter queue.
		"ours, moved again":   {movedFrom: "other", source: "refunds", formerNames: renamed, wantRedriven: true},
		"mail's, moved again": {movedFrom: "other", source: "mail", formerNames: renamed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newSharedQueues(t)
				s.addDeadLetter(c.movedFrom, c.source)
				q := sqsadmin.Queue{Client: s.client, URL: s.urls["refunds"], FormerNames: c.formerNames}
				redriver, err := q.OpenRedriver(t.Context())
				basetest.Must(t, err)
				defer func() { basetest.Must(t, redriver.DeadLetters.Close(t.Context())) }()
				messages, err := redriver.DeadLetters.Receive(t.Context(), 1)
				basetest.Must(t, err)

				to, err := redriver.DestinationOf(messages[0])
				basetest.WantEqual(t, "has a destination", to == "refunds" && err == nil, c.wantRedriven)
				basetest.WantEqual(t, "Send succeeded", redriver.Send(t.Context(), messages[0]) == nil, c.wantRedriven)
				basetest.WantEqual(t, "redriven", len(s.server.Messages("refunds")) == 1, c.wantRedriven)
				basetest.WantEqual(t, "still a dead letter", len(s.server.Messages("dead")) == 1, !c.wantRedriven)
			})
		})
	}
}

// A worker can use such a queue by setting sqs.Config.VisibilityTimeout.
func TestDeadLetterQueueIsFoundIfTheVisibilityTimeoutIsZero(t *testing.T) {
	t.Parallel()
	s := newSharedQueues(t)
	_, err := s.client.SetQueueAttributes(t.Context(), &awssqs.SetQueueAttributesInput{
		QueueUrl: new(s.urls["refunds"]), Attributes: map[string]string{"VisibilityTimeout": "0"},
	})
	basetest.Must(t, err)
	_, err = sqsadmin.Queue{Client: s.client, URL: s.urls["refunds"]}.Depth(t.Context())
	basetest.Must(t, err)
}

func TestFormerNamesMustBeTheNamesOfOtherQueues(t *testing.T) {
	t.Parallel()
	s := newSharedQueues(t)
	for _, name := range []string{"", "refunds", s.urls["other"], "arn:aws:sqs:us-east-1:000000000000:other"} {
		q := sqsadmin.Queue{Client: s.client, URL: s.urls["refunds"], FormerNames: []string{name}}
		if _, err := q.OpenRedriver(t.Context()); !errors.Is(err, queue.ErrMisconfigured) {
			t.Errorf("%q: got %v, want ErrMisconfigured", name, err)
		}
	}
}
