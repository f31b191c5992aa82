package simulation_test

import (
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	operationName = "payout"
	recordTable   = "claimonce"
	paymentTable  = "payments"

	workers       = 3
	chaosDuration = 10 * time.Minute
)

// transport is where messages come from, with what is known of them beside claimonce.
type transport interface {
	source(p *process) (queue.Source, error)
	send(ctx context.Context, p *process, o order) error
	left() int
	deadLetters() []deadLetter
	redrive() error
}

// planted is a defect that all workers of a simulation have.
type planted struct {
	store  func(*clocked) store.Store
	source func(queue.Source) queue.Source
}

// A simulation is one seed: a service, its queue, table and provider, and a chaos run.
type simulation struct {
	*history

	t           *testing.T
	seed        uint64
	row         row
	planted     planted
	dice        *dice
	chance      int // in a hundred that a call meets trouble
	maxAttempts int
	receives    int // SQS's maxReceiveCount
	server      *awstest.Server
	provider    *fakebank.Provider
	transport   transport
	topic       *topic        // it, if it is Kafka
	fifo        *fifo         // what is known of its order, if it is a FIFO queue
	records     *dynamo.Store // a way to the table on which nothing goes wrong

	outageAt, outageFor time.Duration // of the provider, in every second chaos run

	chaosActive atomic.Bool
	all         sync.WaitGroup // whatever must end before the bubble does

	mu      sync.Mutex
	counted map[string]int             // runs of handlers
	running map[string]int             // those that go on
	replies map[string]map[string]bool // ids by operation
	started int
}

// simulate blows one seed through and gives what happened.
func simulate(t *testing.T, seed uint64, r row, p planted) (h *history) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, seed, r, p)
		h = s.history
		defer func() {
			s.all.Wait()
			<-time.After(time.Minute) // The outcome of a handler that outlived its worker is still being written.
		}()
		s.run()
	})
	return h
}

func newSimulation(t *testing.T, seed uint64, r row, plant planted) *simulation {
	t.Helper()
	s := &simulation{
		history: &history{began: time.Now()}, t: t, seed: seed, row: r, planted: plant, dice: newDice(seed),
		server: awstest.New(), counted: map[string]int{},
		running: map[string]int{}, replies: map[string]map[string]bool{},
	}
	c := s.dice.about("the weather")
	s.chance, s.maxAttempts = []int{3, 10, 25}[c.IntN(3)], []int{5, 8}[c.IntN(2)]
	if c.one(2) {
		s.outageAt, s.outageFor = c.upTo(chaosDuration/2), c.upTo(chaosDuration/2)
	}
	s.receives = pick(c, 1, 3, 5, 10, 100, 1000)
	kind := r.kind
	if kind == "" {
		kind = fakebank.IgnoresKeys // nobody asks it
	}
	var err error
	s.provider, err = fakebank.Open(fakebank.Config{KeyBehavior: kind, KeyTTL: memory, Hold: onItsWay})
	if err != nil {
		t.Fatal(err)
	}
	client := dynamodb.NewFromConfig(s.aws(s.server.Client()))
	if _, err := dynamo.Setup(t.Context(), client, recordTable); err != nil {
		t.Fatal(err)
	}
	if err := testsetup.CreateApplicationTable(t.Context(), client, paymentTable); err != nil {
		t.Fatal(err)
	}
	s.records, err = dynamo.New(client, recordTable, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	s.transport, err = s.newTransport()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *simulation) newTransport() (transport, error) {
	if s.row.over == overKafka {
		var err error
		s.topic, err = newTopic(s)
		return s.topic, err
	}
	if s.row.over == overFIFO {
		s.fifo = &fifo{s: s, sent: map[string][]order{}, dead: map[order]int{}}
	}
	return newQueue(s)
}

func (s *simulation) aws(conn aws.HTTPClient) aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: conn, BaseEndpoint: aws.String("http://aws.invalid"),
		Retryer: func() aws.Retryer { // without jitter, so that runs of a seed are more alike
			return retry.NewStandard(func(o *retry.StandardOptions) {
				o.Backoff = retry.BackoffDelayerFunc(func(attempt int, _ error) (time.Duration, error) {
					return 20 * time.Millisecond << attempt, nil
				})
			})
		},
	}
}

func (s *simulation) run() {
	all := demands(s.dice, s.row, chaosDuration)
	s.note("", "", "a queue allows %d receives, and a worker %d attempts", s.receives, s.maxAttempts)
	s.chaosActive.Store(true)
	s.produce(s.process("producer"), all)
	var fleet []*process
	for range workers {
		fleet = append(fleet, s.start())
	}
	s.runChaos(fleet)
	s.chaosActive.Store(false)
	s.note("", "", "the chaos run is over")
	if fleet[0].alive.Err() != nil { // since the chaos run looked last
		fleet[0] = s.start()
	}
	fleet[0].setClock(0)          // or each of its lookups may wait for hours
	for _, p := range fleet[1:] { // one does the rest, for fewer polls
		p.stop()
	}
	s.rest(all, fleet[0])
	fleet[0].stop()
	<-time.After(latest("")) // what is on its way arrives
	if s.topic != nil {
		s.topic.broker.Close()
	}
}

// runChaos lets something happen to a worker about every minute.
func (s *simulation) runChaos(fleet []*process) {
	c := s.dice.about("the storm")
	for time.Since(s.began) < chaosDuration && !s.failed() {
		s.breakSomeWorker(fleet)
		<-time.After(c.upTo(2 * time.Minute))
		i, d, ahead := c.IntN(len(fleet)), c.upTo(s.row.pause), c.upTo(4*time.Second)-2*time.Second
		if !s.row.timed() && c.one(2) {
			ahead = c.upTo(6*time.Hour) - 3*time.Hour
		}
		switch p := fleet[i]; c.IntN(6) {
		case 0, 1:
			p.die("at random")
			fleet[i] = s.start()
		case 2:
			s.note(p.name, "", "is told to stop")
			p.stop()
			fleet[i] = s.start()
		case 3:
			p.pause(d)
		case 4:
			p.setClock(ahead.Truncate(time.Second))
		}
		if s.topic != nil {
			s.topic.weather(c)
		}
		for i, p := range fleet {
			if p.alive.Err() != nil { // in a handler
				fleet[i] = s.start()
			}
		}
	}
}

// history is what happened, for whoever has to understand it.
type history struct {
	began time.Time

	mu    sync.Mutex
	lines []line
	wrong []line // what must not have happened
	tally tally
}

// tally is what a chaos run was made of.
type tally struct{ asked, runs, troubles, deaths, pauses, clocks, faults int }

func (t *tally) add(o tally) {
	t.asked += o.asked
	t.runs += o.runs
	t.troubles += o.troubles
	t.deaths += o.deaths
	t.pauses += o.pauses
	t.clocks += o.clocks
	t.faults += o.faults
}

func (h *history) count(n tally) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tally.add(n)
}

// A line is of an operation, or of no one.
type line struct {
	at             time.Duration
	who, key, text string
}

func (h *history) note(who, key, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lines = append(h.lines, line{time.Since(h.began), who, key, fmt.Sprintf(format, args...)})
}

// complain notes something that must not have happened.
func (h *history) complain(key, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := line{time.Since(h.began), "WRONG", key, fmt.Sprintf(format, args...)}
	h.lines, h.wrong = append(h.lines, l), append(h.wrong, l)
}

// failed: nothing that happens from now on matters.
func (h *history) failed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.wrong) > 0
}

// complaints are all, in a text each.
func (h *history) complaints() (all []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.wrong {
		all = append(all, strings.TrimSpace(l.key+" "+l.text))
	}
	return all
}

// of tells what concerns the operations of which something is wrong, or everything.
func (h *history) of(everything bool) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var b strings.Builder
	for _, l := range h.lines {
		concerns := func(w line) bool { return w.key == l.key || w.key == "" }
		if everything || l.key == "" || slices.ContainsFunc(h.wrong, concerns) {
			fmt.Fprintf(&b, "%12s  %-8s  %-5s  %s\n", l.at.Round(time.Millisecond), l.who, l.key, l.text)
		}
	}
	return b.String()
}

// dice decide everything that is left to chance. Each throw depends on the seed, on what it is about, and on how often
// it was thrown for that: so the third write of a key meets the same fate on every run of a seed, whatever else the
// scheduler let happen in between.
type dice struct {
	seed uint64

	mu     sync.Mutex
	throws map[string]uint64
}

func newDice(seed uint64) *dice { return &dice{seed: seed, throws: map[string]uint64{}} }

// about gives the chances of the next thing that happens to what is named.
func (d *dice) about(what string) chances {
	d.mu.Lock()
	n := d.throws[what]
	d.throws[what]++
	d.mu.Unlock()
	h := fnv.New64a()
	_, _ = h.Write([]byte(what))
	return chances{rand.New(rand.NewPCG(d.seed, h.Sum64()^(n+1)*0x9e3779b97f4a7c15))}
}

// chances are of one thing, and are used by one goroutine.
type chances struct{ *rand.Rand }

func (c chances) one(in int) bool { return c.IntN(in) == 0 }

func (c chances) upTo(most time.Duration) time.Duration {
	return time.Duration(c.Int64N(int64(most/time.Millisecond)+1)) * time.Millisecond
}
