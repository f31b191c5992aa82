package stage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Message is a request as a producer would send it.
type Message struct{ Key, Body string }

// local holds the in-process servers.
type local struct {
	aws                      *awstest.Server
	socket                   *awstest.Listener
	env                      aws.Config
	own                      string
	queue, replies, provider string
	bank                     *psp.Provider // nil: none
	http                     *http.Server
	done                     chan consumer.Event
}

// Names of the in-process resources.
const (
	queueName   = "work"
	repliesName = "replies"
)

func openLocal(ctx context.Context, o Options, kind psp.Kind) (_ *local, err error) {
	l := &local{aws: awstest.New(awstest.Config{}), own: o.Own, done: make(chan consumer.Event, 1000)}
	if l.socket, err = l.aws.Listen("127.0.0.1:0"); err != nil { //nolint:contextcheck // it serves until it is closed
		return nil, err
	}
	if l.env, err = environment(ctx, l.socket.URL()); err != nil {
		return nil, err
	}
	if l.queue, l.replies, err = MakeQueues(ctx, awssqs.NewFromConfig(l.env), queueName, repliesName); err != nil {
		return nil, err
	}
	db := dynamodb.NewFromConfig(l.env)
	if _, err := dynamo.Setup(ctx, db, o.Table); err != nil {
		return nil, err
	}
	if err := MakeTable(ctx, db, o.Own); err != nil {
		return nil, err
	}
	if kind != "" {
		err = l.openBank(ctx, kind)
	}
	return l, err
}

// environment points this process's SDK at the local server only.
func environment(ctx context.Context, url string) (aws.Config, error) {
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL":                    url,
		"AWS_ENDPOINT_URL_SQS":                url,
		"AWS_ENDPOINT_URL_DYNAMODB":           url,
		"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "",
		"AWS_REGION":                          "us-east-1",
		"AWS_PROFILE":                         "",
		"AWS_ACCESS_KEY_ID":                   "embedded",
		"AWS_SECRET_ACCESS_KEY":               "embedded",
		"AWS_SESSION_TOKEN":                   "",
	} {
		if err := os.Setenv(name, value); err != nil {
			return aws.Config{}, err
		}
	}
	return config.LoadDefaultConfig(ctx)
}

func (l *local) openBank(ctx context.Context, kind psp.Kind) (err error) {
	if l.bank, err = psp.Open(psp.Config{Kind: kind}); err != nil {
		return err
	}
	var lc net.ListenConfig
	socket, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	l.provider = "http://" + socket.Addr().String()
	l.http = &http.Server{Handler: l.bank, ReadHeaderTimeout: 10 * time.Second}
	go func() { _ = l.http.Serve(socket) }()
	return nil
}

func (l *local) close() error {
	err := l.socket.Close()
	if l.bank != nil {
		err = errors.Join(l.http.Close(), l.bank.Close(), err)
	}
	return err
}

// seen observes each delivery.
func (l *local) seen(e consumer.Event) {
	if e.Disposition == queue.Acked || e.Disposition == queue.DeadLettered {
		l.done <- e
	}
}

// show sends the messages and waits until each is settled.
func (l *local) show(ctx context.Context, demo []Message, stdout io.Writer) error {
	client := awssqs.NewFromConfig(l.env)
	operations := map[string]bool{}
	for _, m := range demo {
		if err := Send(ctx, client, l.queue, m); err != nil {
			return err
		}
		operations[m.Key] = true
	}
	for range demo {
		select {
		case e := <-l.done:
			what := map[bool]string{true: "answered from its record", false: "done"}[e.Replayed]
			if e.Disposition == queue.DeadLettered {
				what = "dead letter: " + e.Reason
			}
			fmt.Fprintf(stdout, "%-12s %s\n", e.Key.ID, what)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	fmt.Fprintf(stdout, "\n%d messages for %d operations\n", len(demo), len(operations))
	if l.bank != nil {
		fmt.Fprintf(stdout, "the provider paid %d times\n", len(l.bank.Ledger()))
	}
	if n := len(l.aws.Messages(repliesName)); n > 0 {
		fmt.Fprintf(stdout, "%d messages went out\n", n)
	}
	return l.showRows(ctx, stdout)
}

// showRows counts the rows of the application's own table by the first words of their ids.
func (l *local) showRows(ctx context.Context, stdout io.Writer) error {
	out, err := dynamodb.NewFromConfig(l.env).Scan(ctx, &dynamodb.ScanInput{TableName: &l.own})
	if err != nil {
		return err
	}
	rows := map[string]int{}
	for _, item := range out.Items {
		if id, ok := item["id"].(*ddb.AttributeValueMemberS); ok {
			word, _, _ := strings.Cut(id.Value, "#")
			rows[word]++
		}
	}
	for _, word := range slices.Sorted(maps.Keys(rows)) {
		fmt.Fprintf(stdout, "rows of %q in the application's own table: %d\n", word, rows[word])
	}
	return nil
}

// Send sends as a producer would.
func Send(ctx context.Context, client *awssqs.Client, url string, m Message) error {
	text := func(s string) types.MessageAttributeValue {
		return types.MessageAttributeValue{DataType: aws.String("String"), StringValue: aws.String(s)}
	}
	_, err := client.SendMessage(ctx, &awssqs.SendMessageInput{
		QueueUrl: &url, MessageBody: &m.Body,
		MessageAttributes: map[string]types.MessageAttributeValue{
			queue.DefaultKeyAttribute:       text(m.Key),
			queue.DefaultCreatedAtAttribute: text(time.Now().UTC().Format(time.RFC3339)),
		},
	})
	return err
}

// Inject adds a fault to the in-process queue and table.
func (s *Stage) Inject(f awstest.Fault) { s.local.aws.Inject(f) }

// Backlog counts the messages in the in-process queue, and in its dead-letter queue.
func (s *Stage) Backlog() (queued, dead int) {
	return len(s.local.aws.Messages(queueName)), len(s.local.aws.Messages(queueName + "-dlq"))
}
