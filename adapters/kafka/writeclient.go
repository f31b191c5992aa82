package kafka

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A writeClient holds a franz-go client, and replaces it after the broker has refused it a producer id. franz-go keeps
// any non-retriable answer to that request for the life of the client (see doInitProducerID in pkg/kgo/producer.go), so
// writes would otherwise fail until a restart, even after the cause has been fixed.
//
// A writeClient is safe for concurrent use, and creates no client once it is closed.
type writeClient struct {
	opts     []kgo.Opt
	retiring sync.WaitGroup // the replaced clients that are still closing

	mu        sync.Mutex // guards the fields below
	client    *kgo.Client
	refusedAt time.Time // when client was first refused, or zero
	closed    bool
}

// refusedClientLifetime is how long a refused client is kept. Without this delay, every failing write would open new
// connections, and MSK limits the rate of those.
const refusedClientLifetime = 10 * time.Second

func newWriteClient(opts []kgo.Opt) (*writeClient, error) {
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, err
	}
	return &writeClient{opts: opts, client: client}, nil
}

// current returns the client for a request that needs no producer id. The caller must not keep it.
func (w *writeClient) current() *kgo.Client {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.client
}

// withProducerID calls f, which may request a producer id, and returns its error.
func (w *writeClient) withProducerID(f func(*kgo.Client) error) error {
	client := w.replaceIfRefused()
	err := f(client)
	if mayBeRefusal(err) {
		w.markRefused(client)
	}
	return err
}

// mayBeRefusal reports whether err is a broker's final answer that does not concern the record or its topic. Replacing
// the client for those would fail its other writes in vain.
func mayBeRefusal(err error) bool {
	answer, ok := errors.AsType[*kerr.Error](err)
	return ok && !answer.Retriable && !isRecordError(err) &&
		!errors.Is(err, kerr.TopicAuthorizationFailed) && !errors.Is(err, kerr.InvalidTopicException)
}

func (w *writeClient) markRefused(client *kgo.Client) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if client == w.client && w.refusedAt.IsZero() {
		w.refusedAt = time.Now()
	}
}

func (w *writeClient) replaceIfRefused() *kgo.Client {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || w.refusedAt.IsZero() || time.Since(w.refusedAt) < refusedClientLifetime {
		return w.client
	}
	fresh, err := kgo.NewClient(w.opts...)
	if err != nil { // The same options were accepted before. The old client keeps reporting the refusal.
		return w.client
	}
	w.retiring.Go(w.client.Close)
	w.client = fresh
	w.refusedAt = time.Time{}
	return fresh
}

// producerIDTimeout limits how long requestProducerID can delay startup. A new cluster may not issue ids at once.
const producerIDTimeout = 2 * time.Second

// requestProducerID asks for the id that the first write would ask for. It sends no request if the client has an id
// already, or if its options disable idempotent writes.
func (w *writeClient) requestProducerID(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, producerIDTimeout)
	defer cancel()
	return w.withProducerID(func(client *kgo.Client) error {
		_, _, err := client.ProducerID(ctx)
		return err
	})
}

func (w *writeClient) close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.current().Close()
	w.retiring.Wait()
}
