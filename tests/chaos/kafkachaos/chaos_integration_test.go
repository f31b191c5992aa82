//go:build integration

package kafkachaos_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	testDuration = 2 * time.Minute
	partitions   = 8
	maxMembers   = 4 // maximum number of concurrent group members
)

// A bank is a fake payment provider that records the workers' requests.
type bank struct {
	mu         sync.Mutex
	runs       map[string][]string // PIDs of the processes that ran each operation
	paid       map[string]string   // downstream key by operation
	killed     map[string]bool
	violations []string
}

// ServeHTTP handles the requests sent by [pay]. An operation may run again only if every process that ran it earlier
// was killed. In that case the payment may not have been made, and if it was, the bank recognizes the key.
func (b *bank) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	id, key, process := q.Get("id"), q.Get("key"), q.Get("process")
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.URL.Path == "/begin" {
		for _, before := range b.runs[id] {
			if !b.killed[before] {
				b.violations = append(b.violations,
					fmt.Sprintf("%s ran again in process %s, although process %s ran it earlier and was not killed",
						id, process, before))
			}
		}
		b.runs[id] = append(b.runs[id], process)
		return
	}
	if known, ok := b.paid[id]; ok && known != key {
		b.violations = append(b.violations, id+" was paid a second time with a different key")
	}
	b.paid[id] = key
}

// A chaosTest holds one consumer group and the infrastructure needed to test it.
type chaosTest struct {
	t        *testing.T
	protocol string
	name     string
	env      []string
	client   *kgo.Client
	bank     *bank
	members  []*member // excludes those that were killed or told to stop
	started  []*member
	sent     int
	rng      *mathrand.Rand
}

// A member is a worker process in the consumer group.
type member struct {
	*subprocess.Process

	logPath string
	exiting bool // the test has sent SIGTERM or SIGKILL
}

func TestChaos(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"classic", "consumer"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			s := newChaosTest(t, protocol)
			defer s.checkExits() // A crash may be the reason for another failure, so this runs after Fatal too.
			s.join()
			s.join()
			for end := time.Now().Add(testDuration); time.Now().Before(end); {
				s.disruptGroup()
				for pause := time.Now().Add(
					time.Duration(s.rng.IntN(3000)) * time.Millisecond); time.Now().Before(pause); {
					s.send(20)
					<-time.After(200 * time.Millisecond)
				}
			}
			s.drain()
		})
	}
}

func newChaosTest(t *testing.T, protocol string) *chaosTest {
	t.Helper()
	brokers := os.Getenv("CLAIMONCE_KAFKA_BROKERS")
	switch {
	case brokers != "":
	case os.Getenv("CI") == "true":
		t.Fatal("CLAIMONCE_KAFKA_BROKERS must be set in CI")
	default:
		t.Skip("CLAIMONCE_KAFKA_BROKERS is not set: see tests/tools/kafka/README.md")
	}
	s := &chaosTest{
		t: t, protocol: protocol, name: "chaos-" + rand.Text(),
		bank: &bank{runs: map[string][]string{}, paid: map[string]string{}, killed: map[string]bool{}},
	}
	s.rng = mathrand.New(mathrand.NewPCG(basetest.FirstSeed(t), 1))
	cloud, err := awstest.New().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cloud.Close() })
	db := dynamodb.New(dynamodb.Options{
		Region: "us-east-1", BaseEndpoint: aws.String(cloud.URL()),
		Credentials: credentials.NewStaticCredentialsProvider("chaos", "chaos", ""),
	})
	if _, err := dynamo.Setup(t.Context(), db, table); err != nil {
		t.Fatal(err)
	}
	counter := httptest.NewServer(s.bank)
	t.Cleanup(counter.Close)
	s.env = append(os.Environ(), envProtocol+"="+protocol,
		envBrokers+"="+brokers, envName+"="+s.name, envBank+"="+counter.URL,
		"AWS_ENDPOINT_URL_DYNAMODB="+cloud.URL(), "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=false", "AWS_REGION=us-east-1",
		"AWS_ACCESS_KEY_ID=chaos", "AWS_SECRET_ACCESS_KEY=chaos")
	// Retry indefinitely, because a busy broker can report a new topic as unknown for several seconds.
	s.client, err = kgo.NewClient(kgo.SeedBrokers(strings.Split(brokers, ",")...), kgo.UnknownTopicRetries(-1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)
	s.makeTopics()
	return s
}

func (ct *chaosTest) makeTopics() {
	ct.t.Helper()
	admin := kadm.NewClient(ct.client)
	for topic, n := range map[string]int32{ct.name: partitions, ct.name + ".dead": 1} {
		for {
			_, err := admin.CreateTopic(ct.t.Context(), n, -1, nil, topic)
			if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
				break
			} else if !errors.Is(err, kerr.InvalidReplicationFactor) { // A busy broker returns this error temporarily.
				ct.t.Fatal(err)
			}
			<-time.After(time.Second)
		}
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest() // The newer protocol sets the session timeout per group.
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, ct.name
	for name, v := range map[string]string{
		"consumer.session.timeout.ms": "2000", "consumer.heartbeat.interval.ms": "300",
	} {
		c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		c.Name, c.Value = name, &v
		r.Configs = append(r.Configs, c)
	}
	req.Resources = append(req.Resources, r)
	if _, err := req.RequestWith(ct.t.Context(), ct.client); err != nil {
		ct.t.Fatal(err)
	}
}

func (ct *chaosTest) join() {
	ct.t.Helper()
	cmd := exec.CommandContext(context.WithoutCancel(ct.t.Context()), os.Args[0])
	cmd.Env = ct.env
	log, err := os.CreateTemp(ct.t.TempDir(), "member")
	if err != nil {
		ct.t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = log, log
	m := &member{Process: subprocess.StartInTest(ct.t, cmd), logPath: log.Name()}
	m.Done() // Reap the process as soon as it exits, so that a later signal cannot appear to be the cause.
	ct.members = append(ct.members, m)
	ct.started = append(ct.started, m)
}

// checkExits fails the test for each member that has exited by itself, or has panicked while shutting down.
func (ct *chaosTest) checkExits() {
	ct.t.Helper()
	for _, m := range ct.started {
		select {
		case <-m.Done():
		default:
			continue
		}
		if !m.exiting || m.Panicked() {
			ct.t.Errorf("member %d crashed (%s); its log ends with:\n%s",
				m.PID(), m.ExitStatus(), subprocess.LogTail(m.logPath))
		}
	}
}

func (ct *chaosTest) signal(p *member, sig syscall.Signal) {
	ct.t.Helper()
	if err := p.Signal(sig); err != nil {
		ct.t.Errorf("%v: %v", sig, err)
		return
	}
	p.exiting = sig != syscall.SIGSTOP
}

// disruptGroup may stop, kill or pause a random member, and may then start new members.
func (ct *chaosTest) disruptGroup() {
	ct.t.Helper()
	i := ct.rng.IntN(len(ct.members))
	p := ct.members[i]
	gone := func() { ct.members = append(ct.members[:i], ct.members[i+1:]...) }
	switch ct.rng.IntN(4) {
	case 0:
		ct.signal(p, syscall.SIGTERM)
		gone()
	case 1:
		ct.bank.mu.Lock() // Keep the process from beginning a payment between being marked and being killed.
		ct.bank.killed[strconv.Itoa(p.PID())] = true
		ct.signal(p, syscall.SIGKILL)
		ct.bank.mu.Unlock()
		gone()
	case 2:
		ct.signal(p, syscall.SIGSTOP)
		time.AfterFunc(time.Duration(2000+ct.rng.IntN(5000))*time.Millisecond, func() {
			_ = p.Signal(syscall.SIGCONT)
		})
	}
	for len(ct.members) < 2 || len(ct.members) < maxMembers && ct.rng.IntN(3) == 0 {
		ct.join()
	}
}

// send produces records for n new operations, duplicating every tenth one.
func (ct *chaosTest) send(n int) {
	ct.t.Helper()
	var all []*kgo.Record
	for range n {
		ct.sent++
		r := kgo.Record{
			Topic: ct.name, Key: strconv.AppendInt(nil, int64(ct.sent%50), 10), Value: []byte("pay"),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: fmt.Appendf(nil, "op-%d", ct.sent)}},
		}
		all = append(all, &r)
		if ct.sent%10 == 0 {
			again := r
			all = append(all, &again)
		}
	}
	if err := ct.client.ProduceSync(ct.t.Context(), all...).FirstErr(); err != nil {
		ct.t.Fatal(err)
	}
}

// drain waits until the group has committed every record, then checks that each operation was paid once.
func (ct *chaosTest) drain() {
	ct.t.Helper()
	for end := time.Now().Add(3 * time.Minute); ; <-time.After(time.Second) {
		lag := ct.lag()
		if lag == 0 {
			break
		}
		if time.Now().After(end) {
			ct.t.Fatalf("consumer lag is still %d three minutes after the chaos run", lag)
		}
	}
	ct.bank.mu.Lock()
	defer ct.bank.mu.Unlock()
	for _, w := range ct.bank.violations {
		ct.t.Error(w)
	}
	again := 0
	for _, runs := range ct.bank.runs {
		again += len(runs) - 1
	}
	if len(ct.bank.paid) != ct.sent {
		ct.t.Errorf("%d operations were paid, want %d", len(ct.bank.paid), ct.sent)
	}
	ct.t.Logf("%d operations, %d processes killed, %d reruns after a kill",
		ct.sent, len(ct.bank.killed), again)
}

// lag returns the number of uncommitted records.
func (ct *chaosTest) lag() (n int64) {
	ct.t.Helper()
	admin := kadm.NewClient(ct.client)
	ends, err := admin.ListEndOffsets(ct.t.Context(), ct.name)
	if err != nil {
		ct.t.Fatal(err)
	}
	done, err := admin.FetchOffsets(ct.t.Context(), ct.name)
	if err != nil {
		ct.t.Fatal(err)
	}
	for p := range int32(partitions) {
		end, _ := ends.Lookup(ct.name, p)
		n += end.Offset
		if at, ok := done.Lookup(ct.name, p); ok {
			n -= at.At
		}
	}
	return n
}
