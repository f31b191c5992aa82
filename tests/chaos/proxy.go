package main

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// A callFault is the fault injected into one call to SQS or the store.
type callFault int

const (
	noFault    callFault = iota
	dropped              // the call is applied, but the connection closes without a response
	cut                  // the call is applied, but the connection closes mid-response
	unsent               // the connection closes before the call reaches the service
	late                 // the call is applied after the caller has given up
	slow                 // the call is applied after a short delay
	throttled            // the call is rejected with the service's throttling error
	callFaults           // number of callFault values
)

func (f callFault) String() string {
	return [callFaults]string{
		"", "responses dropped", "responses cut in the middle", "connections cut before the call",
		"calls applied after the caller gave up", "calls delayed", "calls throttled",
	}[f]
}

// ratePerThousand returns the fault's frequency per thousand calls.
func (f callFault) ratePerThousand() int { return [callFaults]int{0, 10, 4, 4, 2, 20, 10}[f] }

// lateCallDelay is the delay of a late call. It exceeds a worker's timeout for DynamoDB calls.
const lateCallDelay = callTimeout + time.Second

// slowCallDelay is the delay of a slow call. The worker still gets its response.
const slowCallDelay = 300 * time.Millisecond

// A faultPicker chooses the fault for each call to one service, and counts its choices.
type faultPicker struct {
	disabled atomic.Bool // set to stop injecting faults

	mu     sync.Mutex
	rng    *rand.Rand
	counts [callFaults]int
}

// pick returns the fault for the next call. It never chooses one that the caller lists as unsupported.
func (p *faultPicker) pick(unsupported ...callFault) callFault {
	p.mu.Lock()
	defer p.mu.Unlock()
	fault := randomFault(p.rng)
	if p.disabled.Load() || slices.Contains(unsupported, fault) {
		fault = noFault
	}
	p.counts[fault]++
	return fault
}

func randomFault(rng *rand.Rand) callFault {
	n := rng.IntN(1000)
	for fault := range callFaults {
		n -= fault.ratePerThousand()
		if n < 0 {
			return fault
		}
	}
	return noFault
}

// An awsProxy is an HTTP proxy that injects faults into calls to SQS or DynamoDB.
type awsProxy struct {
	target       string // URL
	throttleCode string // the service's error code for throttling
	client       *http.Client
	faults       *faultPicker
}

func newAWSProxy(target, throttleCode string, faults *faultPicker) *awsProxy {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}}
	return &awsProxy{target: target, throttleCode: throttleCode, client: client, faults: faults}
}

// ServeHTTP implements [http.Handler].
func (p *awsProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler) // The worker was killed while sending the request.
	}
	p.respond(w, r, body, p.faults.pick())
}

func (p *awsProxy) respond(w http.ResponseWriter, r *http.Request, body []byte, fault callFault) {
	switch fault {
	case unsent:
		panic(http.ErrAbortHandler)
	case throttled:
		rejection := fmt.Appendf(nil, `{"__type":%q,"message":"the chaos test allows no more calls"}`, p.throttleCode)
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		// The SDK complains about a response without a checksum.
		w.Header().Set("X-Amz-Crc32", strconv.FormatUint(uint64(crc32.ChecksumIEEE(rejection)), 10))
		w.WriteHeader(http.StatusBadRequest)
		_, _ = w.Write(rejection)
		return
	case late:
		sleep(lateCallDelay)
	case slow:
		sleep(slowCallDelay)
	case noFault, dropped, cut, callFaults:
	}
	got, err := p.forward(r, body)
	if err != nil || fault == dropped || fault == late {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), got.Header)
	w.Header().Set("Content-Length", strconv.Itoa(len(got.body)))
	w.WriteHeader(got.StatusCode)
	if fault == cut {
		_, _ = w.Write(got.body[:len(got.body)/2])
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
	_, _ = w.Write(got.body) // fails only if the client is gone
}

type proxyResponse struct {
	*http.Response
	body []byte
}

// forward sends the request to the service even if the caller has disconnected, as can happen on a real network.
func (p *awsProxy) forward(r *http.Request, body []byte) (proxyResponse, error) {
	req, err := http.NewRequestWithContext(context.WithoutCancel(r.Context()),
		r.Method, p.target+r.URL.RequestURI(), bytes.NewReader(body))
	if err != nil {
		return proxyResponse{}, err
	}
	req.Header = r.Header.Clone()
	req.GetBody = nil // Prevent net/http from resending the request.
	res, err := p.client.Do(req)
	if err != nil {
		return proxyResponse{}, err
	}
	defer func() { _ = res.Body.Close() }()
	text, err := io.ReadAll(res.Body)
	return proxyResponse{res, text}, err
}

func sleep(d time.Duration) { <-time.After(d) }
