package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp/retryhttp"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Fault injection settings for the chaos test. The README quotes these numbers.
const (
	apiLossPercent = 10                    // share of API responses that are dropped
	awsLossPercent = 2                     // share of DynamoDB and SQS write responses that are dropped
	killWithin     = 60 * time.Millisecond // maximum delay between starting a payment and killing a process
)

// runChaosTest makes n payments, killing one process during each. It then waits for the shop to recover and prints the
// report.
func (s *shopHarness) runChaosTest(ctx context.Context, n int, stdout, stderr io.Writer) error {
	start := time.Now()
	customerCtx, stopCustomers := context.WithCancel(ctx)
	defer stopCustomers()
	c := &simulatedCustomers{url: s.front.URL, receipts: map[string][]string{}}
	c.http.Transport = &retryhttp.Transport{Base: &http.Transport{MaxIdleConnsPerHost: 100}}
	s.addFaults()
	for i := 1; i <= n; i++ {
		if err := s.payAndKill(customerCtx, c, i); err != nil {
			return err
		}
		if i%100 == 0 || i == n {
			fmt.Fprintf(stderr, "%d payments started, %d processes killed\n", i, i)
			backoff.Sleep(ctx, 1500*time.Millisecond) // Some workers must live long enough to hit a timeout.
		}
	}
	recoveryErr := s.awaitRecovery(ctx, c)
	stopCustomers()
	c.visits.Wait()

	charges, chargesErr := s.receiptsByKey(ctx)
	unresolved, recordsErr := countUnresolved(ctx)
	if err := errors.Join(chargesErr, recordsErr); err != nil {
		return err
	}
	fmt.Fprintf(stderr, "the provider received %d lookups for unknown outcomes\n", s.lookups.Load())
	r := compareReceipts(c.receipts, charges)
	r.Replayed = s.network.replayed.Load()
	r.Unknown = unresolved
	r.Seconds = time.Since(start).Round(time.Second).Seconds()
	return errors.Join(json.NewEncoder(stdout).Encode(r), r.err(), recoveryErr, c.err)
}

func (s *shopHarness) addFaults() {
	s.network.lossPercent.Store(apiLossPercent)
	// Without latency, a payment would finish before the next kill.
	latency := func(ctx context.Context, _ awstest.Call) { backoff.Sleep(ctx, backoff.FullJitter(4*time.Millisecond)) }
	for _, operation := range []string{"PutItem", "SendMessageBatch", "DeleteMessageBatch"} {
		drop := awstest.DropResponse(operation)
		drop.Match = func(awstest.Call) bool { return rand.N(100) < awsLossPercent }
		s.aws.Inject(drop)
		s.aws.Inject(awstest.Fault{Operation: operation, Before: latency, After: latency})
	}
}

// payAndKill starts a payment and kills a random process while the payment is in flight.
func (s *shopHarness) payAndKill(ctx context.Context, c *simulatedCustomers, i int) error {
	key := fmt.Sprint("order-", i)
	card := "tok_ok"
	switch i % 10 {
	case 0:
		card = "tok_timeout"
	case 1:
		card = "tok_late"
	}
	c.payAsync(ctx, 0, key, card)
	switch rand.N(4) {
	case 0: // a double click
		c.payAsync(ctx, 0, key, card)
	case 1: // a reload
		c.payAsync(ctx, backoff.FullJitter(10*time.Second), key, card)
	}
	if !backoff.Sleep(ctx, backoff.FullJitter(killWithin)) {
		return ctx.Err()
	}
	victims := []string{partAPI, partAPI, partWorker, partWorker, partProvider}
	victim := s.parts[victims[rand.N(len(victims))]]
	victim.kill()
	return victim.start(ctx)
}

// awaitRecovery waits until every customer has a result and the queue is empty. The queue must drain because any
// remaining message could still cause a second charge.
func (s *shopHarness) awaitRecovery(ctx context.Context, c *simulatedCustomers) error {
	for deadline := time.Now().Add(5 * time.Minute); ; {
		waiting := c.waiting.Load()
		queued, dead := s.countQueuedMessages()
		charges, err := s.receiptsByKey(ctx)
		if err != nil || waiting == 0 && queued+dead == 0 {
			return err
		}
		failed := dead > 0 || compareReceipts(nil, charges).DoubleCharges > 0
		if failed || time.Now().After(deadline) || !backoff.Sleep(ctx, time.Second) {
			return fmt.Errorf("gave up: %d customers waiting, %d messages queued, %d in the DLQ", waiting, queued, dead)
		}
	}
}

// simulatedCustomers makes payments the way the web page does, using retryhttp instead of pay.js.
type simulatedCustomers struct {
	url     string
	http    http.Client
	visits  sync.WaitGroup
	waiting atomic.Int64

	mu       sync.Mutex
	receipts map[string][]string // receipt ID seen by each visit ("" if none), by idempotency key
	err      error               // first error that ended a visit
}

type paymentResponse struct {
	Status  string
	Receipt string
}

// payAsync pays in the background, after a delay.
func (c *simulatedCustomers) payAsync(ctx context.Context, delay time.Duration, key, card string) {
	c.waiting.Add(1)
	c.visits.Go(func() {
		defer c.waiting.Add(-1)
		backoff.Sleep(ctx, delay)
		p, err := c.callShopAPI(ctx, http.MethodPost, "/payments", key,
			fmt.Sprintf(`{"item":"coffee","card":%q}`, card))
		for err == nil && p.Status != "paid" && p.Status != "failed" && backoff.Sleep(ctx, 2*time.Second) {
			p, err = c.callShopAPI(ctx, http.MethodGet, "/payments/"+key, key, "")
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.receipts[key] = append(c.receipts[key], p.Receipt)
		if c.err == nil && ctx.Err() == nil {
			c.err = err
		}
	})
}

func (c *simulatedCustomers) callShopAPI(
	ctx context.Context, method, path, key, body string,
) (p paymentResponse, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		return p, err
	}
	req.Header.Set("Idempotency-Key", key)
	req.Header.Set("Cookie", customerCookie+"=buyer-of-"+key)
	resp, err := c.http.Do(req)
	if errors.Is(err, retryhttp.ErrUnknown) && backoff.Sleep(ctx, time.Second) {
		return c.callShopAPI(ctx, method, path, key, body)
	} else if err != nil {
		return p, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode/100 != 2 {
		return p, fmt.Errorf("%s %s: %s", method, path, resp.Status)
	}
	err = json.NewDecoder(resp.Body).Decode(&p)
	return p, err
}

// A chaosReport is printed as the last line of a chaos test's output. The example's README explains its fields.
type chaosReport struct {
	Payments      int     `json:"payments"`
	Charges       int     `json:"charges"`
	DoubleCharges int     `json:"double_charges"`
	Lost          int     `json:"lost"`
	Replayed      int64   `json:"replayed"`
	Unknown       int     `json:"unknown"`
	Seconds       float64 `json:"seconds"`
}

// compareReceipts checks the receipts that customers saw against the provider's. It does not rely on claimonce's own
// records.
func compareReceipts(seen, charged map[string][]string) chaosReport {
	r := chaosReport{Payments: len(seen)}
	for _, ids := range charged {
		r.Charges += len(ids)
		r.DoubleCharges += len(ids) - 1
	}
	for key, ids := range seen {
		if slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(charged[key], id) }) {
			r.Lost++
		}
	}
	return r
}

func (r chaosReport) err() error {
	if r.Charges != r.Payments || r.DoubleCharges+r.Lost+r.Unknown > 0 {
		return errors.New("not every payment was charged once and resolved")
	}
	return nil
}

// countUnresolved counts the API and worker records that still need work.
func countUnresolved(ctx context.Context) (unresolved int, _ error) {
	records := dynamo.Table(table)
	q := store.Query{Full: true}
	for {
		page, err := records.List(ctx, q)
		for _, rec := range page.Records {
			if rec.State != store.StateCompleted || rec.HasUnsentMessages() {
				unresolved++
			}
		}
		if page.NextCursor == "" {
			return unresolved, err
		}
		q.Cursor = page.NextCursor
	}
}
