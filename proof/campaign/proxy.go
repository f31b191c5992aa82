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
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// A mishap is the fault injected into one call to SQS or DynamoDB.
type mishap int

const (
	fine      mishap = iota
	dropped          // applied, and the connection closed instead of an answer
	cut              // applied, and the connection closed in the middle of the answer
	unsent           // the connection closed before the service got it
	late             // applied after its caller has given up
	slow             // applied, and answered later than usual
	throttled        // refused by the service's own error
	mishaps
)

func (m mishap) String() string {
	return [mishaps]string{
		"", "answers dropped", "answers cut in the middle", "connections cut before the call",
		"calls applied after the caller gave up", "calls delayed", "calls throttled",
	}[m]
}

// inAThousand returns the fault's frequency per thousand calls.
func (m mishap) inAThousand() int { return [mishaps]int{0, 10, 4, 4, 2, 20, 10}[m] }

// lateness is the delay of a late call. It exceeds a worker's call timeout.
const lateness = callTimeout + time.Second

// A proxy injects faults in front of one service.
type proxy struct {
	target string // URL
	limit  string // the service's error for too many calls
	client *http.Client
	calm   atomic.Bool // nothing goes wrong any more

	mu     sync.Mutex
	rng    *rand.Rand
	counts [mishaps]int
}

func newProxy(target, limit string, rng *rand.Rand) *proxy {
	transport := &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}
	return &proxy{target: target, limit: limit, client: &http.Client{Transport: transport}, rng: rng}
}

func (p *proxy) draw() mishap {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.calm.Load() {
		p.counts[fine]++
		return fine
	}
	n := p.rng.IntN(1000)
	for m := range mishaps {
		if n -= m.inAThousand(); n < 0 {
			p.counts[m]++
			return m
		}
	}
	p.counts[fine]++
	return fine
}

// ServeHTTP implements [http.Handler].
func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler) // the worker was killed while it sent
	}
	p.answer(w, r, body, p.draw())
}

func (p *proxy) answer(w http.ResponseWriter, r *http.Request, body []byte, m mishap) {
	switch m {
	case unsent:
		panic(http.ErrAbortHandler)
	case throttled:
		refusal := fmt.Appendf(nil, `{"__type":%q,"message":"the campaign allows no more calls"}`, p.limit)
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		// The SDK complains about a response without a checksum.
		w.Header().Set("X-Amz-Crc32", strconv.FormatUint(uint64(crc32.ChecksumIEEE(refusal)), 10))
		w.WriteHeader(http.StatusBadRequest)
		_, _ = w.Write(refusal)
		return
	case late:
		pass(lateness)
	case slow:
		pass(300 * time.Millisecond)
	case fine, dropped, cut, mishaps:
	}
	got, err := p.forward(r, body)
	if err != nil || m == dropped || m == late {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), got.Header)
	w.Header().Set("Content-Length", strconv.Itoa(len(got.body)))
	w.WriteHeader(got.StatusCode)
	if m == cut {
		_, _ = w.Write(got.body[:len(got.body)/2])
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
	_, _ = w.Write(got.body) // fails only if the client is gone
}

type answer struct {
	*http.Response
	body []byte
}

// forward makes the call even if its caller is gone, as a real network would.
func (p *proxy) forward(r *http.Request, body []byte) (answer, error) {
	req, err := http.NewRequestWithContext(context.WithoutCancel(r.Context()),
		r.Method, p.target+r.URL.RequestURI(), bytes.NewReader(body))
	if err != nil {
		return answer{}, err
	}
	req.Header = r.Header.Clone()
	req.GetBody = nil // never sent twice by this client
	res, err := p.client.Do(req)
	if err != nil {
		return answer{}, err
	}
	defer func() { _ = res.Body.Close() }()
	text, err := io.ReadAll(res.Body)
	return answer{res, text}, err
}

func pass(d time.Duration) { <-time.After(d) }
