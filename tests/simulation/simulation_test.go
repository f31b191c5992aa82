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

// transport is a message broker whose contents the simulation can inspect independently of claimonce.
type transport interface {
	source(p *process) (queue.Source, error)
	send(ctx context.Context, p *process, o order) error
	left() int
	deadLetters() []deadLetter
	redrive() error
}

// planted describes a bug that is deliberately injected into every worker of a simulation.
type planted struct {
	store  func(*skewedStore) store.Store
	source func(queue.Source) queue.Source
}

// A simulation is the chaos run for one seed. It comprises a service and its queue, table and payment provider.
type simulation struct {
	*history

	t           *testing.T
	seed        uint64
	row         row
	planted     planted
	dice        *dice
	chance      int // percentage of calls that get an injected fault
	maxAttempts int
	maxBackoff  time.Duration
	receives    int // SQS's maxReceiveCount
	server      *awstest.Server
	provider    *fakebank.Provider
	transport   transport
	topic       *topic        // the transport if it is Kafka; otherwise nil
	fifo        *fifo         // tracks message order on a FIFO queue; otherwise nil
	records     *dynamo.Store // accesses the table without injected faults

	outageAt, outageFor time.Duration // start and duration of the provider outage, which occurs in half the runs

	chaosActive atomic.Bool
	all         sync.WaitGroup // goroutines that must exit before the synctest bubble ends

	mu      sync.Mutex
	counted map[string]int             // total handler runs per key
	running map[string]int             // handlers currently running, per key
	replies map[string]map[string]bool // IDs of the replies sent, per key
	started int
}

// simulate runs the simulation for one seed and returns its history.
func simulate(t *testing.T, seed uint64, r row, p planted) (h *history) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, seed, r, p)
		h = s.history
		defer func() {
			s.all.Wait()
			<-time.After(time.Minute) // Let any handler that outlived its worker finish writing its outcome.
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
	if r.expiringKeys { // Keep retrying until the key expires.
		s.maxAttempts, s.receives, s.maxBackoff = 50, 1000, 5*time.Second
	}
	kind := r.kind
	if kind == "" {
		kind = fakebank.IgnoresKeys // Arbitrary, because the provider is never called.
	}
	var err error
	s.provider, err = fakebank.Open(fakebank.Config{KeyBehavior: kind, KeyTTL: r.keyTTL(), Hold: providerDelay})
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
		Retryer: func() aws.Retryer { // Omit jitter to make runs more reproducible.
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
	s.note("", "", "maxReceiveCount is %d and MaxAttempts is %d", s.receives, s.maxAttempts)
	s.chaosActive.Store(true)
	s.produce(s.process("producer"), all)
	var fleet []*process
	for range workers {
		fleet = append(fleet, s.start())
	}
	s.runChaos(fleet)
	s.chaosActive.Store(false)
	s.note("", "", "the chaos run is over")
	if fleet[0].alive.Err() != nil { // It died after runChaos last checked.
		fleet[0] = s.start()
	}
	fleet[0].setClock(0)          // Otherwise clock skew could delay each lookup by hours.
	for _, p := range fleet[1:] { // Finish with a single worker to reduce polling.
		p.stop()
	}
	s.drainAndVerify(all, fleet[0])
	fleet[0].stop()
	<-time.After(maxLateArrival("")) // Let in-flight requests arrive.
	if s.topic != nil {
		s.topic.broker.Close()
	}
}

// runChaos disrupts a random worker about once a minute.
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
			s.note(p.name, "", "begins shutting down")
			p.stop()
			fleet[i] = s.start()
		case 3:
			p.pause(d)
		case 4:
			p.setClock(ahead.Truncate(time.Second))
		}
		if s.topic != nil {
			s.topic.injectBrokerError(c)
		}
		for i, p := range fleet {
			if p.alive.Err() != nil { // Replace workers that died on their own, for example in a handler.
				fleet[i] = s.start()
			}
		}
	}
}

// history is the event log of a simulation, used to diagnose failures.
type history struct {
	began time.Time

	mu    sync.Mutex
	lines []line
	wrong []line // violations of the guarantees
	tally tally
}

// tally counts the messages, handler runs and injected faults in a chaos run.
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

// A line is one event in the history. Its key is empty if the event is not specific to an operation.
type line struct {
	at             time.Duration
	who, key, text string
}

func (h *history) note(who, key, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lines = append(h.lines, line{time.Since(h.began), who, key, fmt.Sprintf(format, args...)})
}

// complain records a violation of a guarantee.
func (h *history) complain(key, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := line{time.Since(h.began), "WRONG", key, fmt.Sprintf(format, args...)}
	h.lines, h.wrong = append(h.lines, l), append(h.wrong, l)
}

// failed reports whether a violation has been recorded, in which case the run can stop early.
func (h *history) failed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.wrong) > 0
}

// violations returns a description of each violation.
func (h *history) violations() (all []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.wrong {
		all = append(all, strings.TrimSpace(l.key+" "+l.text))
	}
	return all
}

// render formats the history. Unless everything is true, it omits the events of operations not involved in a violation.
func (h *history) render(everything bool) string {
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

// dice is the simulation's source of randomness. Each draw depends only on the seed, a label, and the number of earlier
// draws with that label. For example, the third write to a key gets the same fault on every run of a seed, regardless
// of how goroutines are interleaved.
type dice struct {
	seed uint64

	mu     sync.Mutex
	throws map[string]uint64
}

func newDice(seed uint64) *dice { return &dice{seed: seed, throws: map[string]uint64{}} }

// about returns a random number generator for the next event with the given label.
func (d *dice) about(what string) chances {
	d.mu.Lock()
	n := d.throws[what]
	d.throws[what]++
	d.mu.Unlock()
	h := fnv.New64a()
	_, _ = h.Write([]byte(what))
	return chances{rand.New(rand.NewPCG(d.seed, h.Sum64()^(n+1)*0x9e3779b97f4a7c15))}
}

// chances generates the random numbers for one event. It is not safe for concurrent use.
type chances struct{ *rand.Rand }

func (c chances) one(in int) bool { return c.IntN(in) == 0 }

func (c chances) upTo(most time.Duration) time.Duration {
	return time.Duration(c.Int64N(int64(most/time.Millisecond)+1)) * time.Millisecond
}
