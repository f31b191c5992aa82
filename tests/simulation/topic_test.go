package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
)

const (
	workTopic, deadTopic, retryTopic = "work", "dead", "retry"
	group                            = "payouts"
	partitions                       = 3
)

// topic is the Kafka implementation of transport.
type topic struct {
	s       *simulation
	broker  *kfake.Cluster
	net     kfake.VirtualNetwork
	read    []*kgo.Record // records read from the dead-letter topic so far
	redrove int           // number of dead letters already redriven

	mu      sync.Mutex
	sent    map[recordPos]sent
	commits []commit
}

// A recordPos is the position of a record in the topic.
type recordPos struct {
	partition int32
	offset    int64
}

// sent is a produced order and its original position, which differs from its current position after a redrive.
type sent struct {
	order

	source string
}

// A commit is an offset commit, which marks all earlier records in the partition as done.
type commit struct {
	recordPos

	at time.Time
}

func newTopic(s *simulation) (*topic, error) {
	q := &topic{s: s, sent: map[recordPos]sent{}}
	var err error
	q.broker, err = kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092),
		kfake.ListenFn(q.net.Listen), kfake.SeedTopics(partitions, workTopic),
		kfake.SeedTopics(1, deadTopic, retryTopic), kfake.GroupMinSessionTimeout(time.Second))
	if err != nil {
		return nil, err
	}
	q.broker.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Observe: true, Count: -1, When: q.committed})
	return q, nil
}

func (q *topic) committed(r kmsg.Request) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, t := range r.(*kmsg.OffsetCommitRequest).Topics { //nolint:forcetypeassert // only commits are observed
		for _, p := range t.Partitions {
			q.commits = append(q.commits, commit{recordPos{p.Partition, p.Offset}, time.Now()})
		}
	}
	return true
}

func (q *topic) options(p *process) []kgo.Opt {
	return []kgo.Opt{
		kgo.Dialer(brokerDialer{p, q.net.DialContext}.dial), kgo.DisableClientMetrics(),
		kgo.ClientID(p.name), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.FetchMaxWait(10 * time.Second), // reduces the number of fetch calls
	}
}

func (q *topic) source(p *process) (queue.Source, error) {
	opts := append(q.options(p), kgo.SessionTimeout(10*time.Second),
		kgo.RebalanceTimeout(10*time.Second), kgo.HeartbeatInterval(3*time.Second))
	return kafka.Topic(workTopic, kafka.Config{
		Brokers: q.broker.ListenAddrs(), Group: group,
		DeadLetter: deadTopic, Options: opts,
	}), nil
}

func (q *topic) client(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(append(q.options(q.s.process("operator")), kgo.SeedBrokers(q.broker.ListenAddrs()...)),
		opts...)...)
}

func (q *topic) send(ctx context.Context, _ *process, o order) error {
	c := q.s.dice.about("send " + o.key)
	err := q.produce(ctx, &kgo.Record{
		Topic: workTopic, Key: []byte(o.key), Value: []byte(o.body()),
		Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte(o.key)}},
	})
	if err == nil && q.s.chaosActive.Load() && c.one(8) {
		return errReset // The record was written, but the producer sees an error.
	}
	return err
}

func (q *topic) produce(ctx context.Context, r *kgo.Record) error {
	client, err := q.client()
	if err != nil {
		return err
	}
	defer client.Close()
	if r, err = client.ProduceSync(ctx, r).First(); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	source := sourceOf(r)
	if source == "" {
		source = fmt.Sprintf("%s/%d/%d", workTopic, r.Partition, r.Offset)
	}
	q.sent[recordPos{r.Partition, r.Offset}] = sent{orderOf(string(r.Key), string(r.Value)), source}
	return nil
}

func sourceOf(r *kgo.Record) string {
	for _, h := range r.Headers {
		if h.Key == "Claimonce-Source" {
			return string(h.Value)
		}
	}
	return ""
}

func (q *topic) left() (n int) {
	commits := map[int32]kfake.GroupCommit{}
	if g := q.broker.GroupInfo(group); g != nil {
		commits = g.Commits[workTopic]
	}
	for p := range int32(partitions) {
		n += int(q.broker.PartitionInfo(workTopic, p).HighWatermark - commits[p].Offset)
	}
	return n
}

// dead returns all records in the dead-letter topic.
func (q *topic) dead() []*kgo.Record {
	end := int(q.broker.PartitionInfo(deadTopic, 0).HighWatermark)
	if len(q.read) == end {
		return q.read
	}
	client, err := q.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		deadTopic: {0: kgo.NewOffset().At(int64(len(q.read)))},
	}))
	if err != nil {
		q.s.t.Fatal(err)
	}
	defer client.Close()
	for len(q.read) < end {
		got := client.PollFetches(context.Background())
		if err := got.Err(); err != nil {
			q.s.t.Fatal(err)
		}
		q.read = append(q.read, got.Records()...)
	}
	return q.read
}

func (q *topic) deadLetters() (all []deadLetter) {
	for _, r := range q.dead() {
		l := deadLetter{order: orderOf(string(r.Key), string(r.Value))}
		for _, h := range r.Headers {
			if h.Key == "Claimonce-Reason" {
				l.reason = string(h.Value)
			}
		}
		all = append(all, l)
	}
	return all
}

func (q *topic) redrive() error {
	for _, r := range q.dead()[q.redrove:] {
		err := q.produce(context.Background(), &kgo.Record{
			Topic: workTopic, Key: r.Key, Value: r.Value, Headers: r.Headers,
		})
		if err != nil {
			return err
		}
		q.redrove++
	}
	return nil
}

// verify checks that no offset was committed past a record before that record took effect or was dead-lettered.
func (q *topic) verify() {
	dead := q.dead()
	q.mu.Lock()
	defer q.mu.Unlock()
	for at, o := range q.sent {
		i := slices.IndexFunc(q.commits, func(c commit) bool {
			return c.partition == at.partition && c.offset > at.offset
		})
		if i < 0 {
			continue
		}
		when := q.commits[i].at
		paid := slices.ContainsFunc(q.s.payments(o.key), func(p payment) bool {
			return p.amount == o.amount && !p.at.After(when)
		})
		if !paid && !slices.ContainsFunc(dead, func(r *kgo.Record) bool {
			return sourceOf(r) == o.source && !r.Timestamp.After(when)
		}) {
			q.s.complain(o.key,
				"the committed offset passed a message with amount %d "+
					"that had neither taken effect nor been dead-lettered", o.amount)
		}
	}
}

// injectBrokerError makes the broker briefly fail a random type of request with a random error.
func (q *topic) injectBrokerError(c chances) {
	keys := []kmsg.Key{
		kmsg.Fetch, kmsg.OffsetCommit, kmsg.OffsetFetch, kmsg.JoinGroup, kmsg.SyncGroup,
		kmsg.Heartbeat, kmsg.FindCoordinator, kmsg.Produce, kmsg.LeaveGroup,
	}
	errs := []*kerr.Error{
		kerr.NotCoordinator, kerr.CoordinatorLoadInProgress, kerr.UnknownMemberID,
		kerr.IllegalGeneration, kerr.RebalanceInProgress, kerr.NotLeaderForPartition,
		kerr.UnknownServerError, kerr.RequestTimedOut,
	}
	key, e := keys[c.IntN(len(keys))], errs[c.IntN(len(errs))]
	q.s.note("broker", "", "responds to %v with %s", key.Name(), e.Message)
	f := q.broker.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: e, Count: 1 + c.IntN(3)})
	q.s.all.Go(func() {
		<-time.After(5 * time.Second)
		f.Remove()
	})
}

// removeDeadMembers removes dead members from the consumer group. Kafka does this when a session times out, but kfake
// never removes a member that died between joining the group and requesting its assignment.
func (q *topic) removeDeadMembers(alive func(name string) bool) error {
	g := q.broker.GroupInfo(group)
	if g == nil {
		return nil
	}
	client, err := q.client()
	if err != nil {
		return err
	}
	defer client.Close()
	for _, m := range g.Members {
		if alive(m.ClientID) {
			continue
		}
		req, who := kmsg.NewPtrLeaveGroupRequest(), kmsg.NewLeaveGroupRequestMember()
		who.MemberID = m.MemberID
		req.Group, req.Members = group, append(req.Members, who)
		if _, rerr := req.RequestWith(context.Background(), client); rerr != nil {
			err = errors.Join(err, rerr)
		}
	}
	return err
}
