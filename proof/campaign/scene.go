package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A scene holds the servers, their proxies and the provider.
type scene struct {
	options
	name        string // of queue, table, topic and group
	queue       string // URL
	sqs, dynamo *proxy
	sqsURL      string // of the proxies
	dynamoURL   string
	kafka       *cutter

	messages *awssqs.Client // bypasses the proxies, for set-up and progress
	store    *dynamo.Store
	admin    *kgo.Client
	bank     *exec.Cmd
	bankURL  string
	closing  []func()
}

// draw gives each part of the campaign its own numbers, so that none depends on how often another draws.
func (o options) draw(part uint64) *rand.Rand { return rand.New(rand.NewPCG(o.seed, part)) }

func local(endpoint string) aws.Config {
	return aws.Config{
		Region:       "us-east-1",
		Credentials:  credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &endpoint,
	}
}

func newScene(ctx context.Context, o options) (*scene, error) {
	s := &scene{options: o, name: fmt.Sprintf("campaign-%d-%d", o.seed, time.Now().Unix())}
	if err := s.open(ctx); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *scene) open(ctx context.Context) (err error) {
	if s.own {
		l, err := awstest.New().Listen("127.0.0.1:0")
		if err != nil {
			return err
		}
		s.closing = append(s.closing, func() { _ = l.Close() })
		s.options.sqs, s.options.dynamo = l.URL(), l.URL()
	}
	s.messages = awssqs.NewFromConfig(local(s.options.sqs))
	if s.queue, _, err = stage.MakeQueues(ctx, s.messages, s.name, s.name+"-replies"); err != nil {
		return err
	}
	tables := dynamodb.NewFromConfig(local(s.options.dynamo))
	if _, err := dynamo.Setup(ctx, tables, s.name); err != nil {
		return err
	}
	if s.store, err = dynamo.New(tables, s.name, dynamo.Config{}); err != nil {
		return err
	}
	s.sqs = newProxy(s.options.sqs, "ThrottlingException", s.draw(1))
	s.dynamo = newProxy(s.options.dynamo,
		"com.amazonaws.dynamodb.v20120810#ProvisionedThroughputExceededException", s.draw(2))
	if s.sqsURL, err = s.serve(ctx, s.sqs); err != nil {
		return err
	}
	if s.dynamoURL, err = s.serve(ctx, s.dynamo); err != nil {
		return err
	}
	if s.kafka, err = startCutter(ctx, s.brokers[0]); err != nil {
		return err
	}
	s.closing = append(s.closing, func() { _ = s.kafka.listener.Close() })
	if s.admin, err = kgo.NewClient(kgo.SeedBrokers(s.brokers...)); err != nil {
		return err
	}
	s.closing = append(s.closing, s.admin.Close)
	if err := s.makeTopics(ctx); err != nil {
		return err
	}
	return s.openBank(ctx)
}

func (s *scene) serve(ctx context.Context, h http.Handler) (url string, err error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	server := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(l) }()
	s.closing = append(s.closing, func() { _ = server.Close() })
	return "http://" + l.Addr().String(), nil
}

func (s *scene) journal() string { return filepath.Join(s.dir, s.name+".journal") }

func (s *scene) openBank(ctx context.Context) error {
	s.bank = exec.CommandContext(context.WithoutCancel(ctx), s.options.bank,
		"-kind", string(s.provider), "-journal", s.journal(), "-hold", bankHold.String())
	s.bank.Stderr = os.Stderr
	out, err := s.bank.StdoutPipe()
	if err != nil {
		return err
	}
	if err := s.bank.Start(); err != nil {
		return err
	}
	s.closing = append(s.closing, s.closeBank)
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		return errors.Join(errors.New("the provider says no address"), err)
	}
	s.bankURL = strings.TrimSpace(line)
	return nil
}

// closeBank kills the provider, whose journal must survive that.
func (s *scene) closeBank() {
	_ = s.bank.Process.Kill()
	_ = s.bank.Wait()
}

func (s *scene) close() {
	for _, f := range s.closing {
		f()
	}
	s.closing = nil
}

// env is what a worker gets.
func (s *scene) env() []string {
	env := []string{
		"HOME=" + s.dir, "AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=test",
		"AWS_SECRET_ACCESS_KEY=test", "AWS_EC2_METADATA_DISABLED=true",
		"AWS_ENDPOINT_URL_SQS=" + s.sqsURL, "AWS_ENDPOINT_URL_DYNAMODB=" + s.dynamoURL, "GOMAXPROCS=2",
		byQueue + "=" + s.queue, byName + "=" + s.name, byBrokers + "=" + s.kafka.listener.Addr().String(),
		byBank + "=" + s.bankURL, byProvider + "=" + string(s.provider),
	}
	if s.planted {
		env = append(env, byPlanted+"=yes")
	}
	return env
}

const partitions = 12

// makeTopics creates the topics and shortens the group's session, so a killed worker's partitions soon move on.
func (s *scene) makeTopics(ctx context.Context) error {
	admin := kadm.NewClient(s.admin)
	for topic, n := range map[string]int32{s.name: partitions, s.name + ".dead": 1} {
		for {
			_, err := admin.CreateTopic(ctx, n, 1, nil, topic)
			if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
				break
			}
			// A node that has just started refuses the replication factor.
			if !errors.Is(err, kerr.InvalidReplicationFactor) || !retry.Sleep(ctx, time.Second) {
				return err
			}
		}
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, s.name
	timeouts := map[string]string{"consumer.session.timeout.ms": "3000", "consumer.heartbeat.interval.ms": "500"}
	for name, v := range timeouts {
		c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		c.Name, c.Value = name, &v
		r.Configs = append(r.Configs, c)
	}
	req.Resources = append(req.Resources, r)
	_, err := req.RequestWith(ctx, s.admin)
	return err
}

// backlog counts the unfinished work: the queue's messages, hidden ones included, and the topic's uncommitted records.
// written is the number of records in the topic.
func (s *scene) backlog(ctx context.Context) (queue, topic, written int64, err error) {
	out, err := s.messages.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{
		QueueUrl: &s.queue, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return 0, 0, 0, err
	}
	for _, name := range []types.QueueAttributeName{
		types.QueueAttributeNameApproximateNumberOfMessages,
		types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
		types.QueueAttributeNameApproximateNumberOfMessagesDelayed,
	} {
		n, _ := strconv.ParseInt(out.Attributes[string(name)], 10, 64) // absent is none
		queue += n
	}
	admin := kadm.NewClient(s.admin)
	ends, err := admin.ListEndOffsets(ctx, s.name)
	if err != nil {
		return queue, 0, 0, err
	}
	done, err := admin.FetchOffsets(ctx, s.name)
	if err != nil {
		return queue, 0, 0, err
	}
	for p := range int32(partitions) {
		end, _ := ends.Lookup(s.name, p)
		topic += end.Offset
		written += end.Offset
		if at, ok := done.Lookup(s.name, p); ok {
			topic -= at.At
		}
	}
	return queue, topic, written, nil
}
