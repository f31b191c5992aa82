package kafkatopic

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Bounds are the offsets between which a partition has records.
type Bounds struct {
	Start    int64 // earlier records have been deleted
	Readable int64 // the end of what the reader can see, which an open transaction may hold back
	End      int64
}

// ListedBounds holds the answers of the partitions' leaders. Some may be missing.
type ListedBounds struct {
	Topics kadm.TopicDetails // nil if Err is set
	Err    error             // why the topics could not be described

	starts, readable, ends kadm.ListedOffsets
	listErr                error
}

// ListBounds asks each partition's leader for its bounds. If readsCommitted is false, Readable equals End.
//
// The requests run concurrently, because an unreachable leader holds each of them up until ctx is done, which would
// leave no time to ask the other leaders again.
func ListBounds(ctx context.Context, client *kgo.Client, readsCommitted bool, topics ...string) ListedBounds {
	admin := kadm.NewClient(client)
	var l ListedBounds
	if l.Topics, l.Err = describeTopics(ctx, admin, topics); l.Err != nil {
		return l
	}
	var startsErr, readableErr error
	var requests sync.WaitGroup
	requests.Go(func() { l.starts, startsErr = admin.ListStartOffsets(ctx, topics...) })
	if readsCommitted {
		requests.Go(func() { l.readable, readableErr = admin.ListCommittedOffsets(ctx, topics...) })
	}
	l.ends, l.listErr = admin.ListEndOffsets(ctx, topics...)
	requests.Wait()
	if !readsCommitted {
		l.readable = l.ends
	}
	l.listErr = cmp.Or(l.listErr, startsErr, readableErr, l.ends.Error())
	return l
}

// describeTopics also fills the client's metadata cache for the requests that follow. The client asks each broker in
// turn, so a second try keeps one unreachable broker from making all leaders look silent.
func describeTopics(ctx context.Context, admin *kadm.Client, topics []string) (kadm.TopicDetails, error) {
	const firstTryTimeout = 3 * time.Second
	firstCtx, cancel := context.WithTimeout(ctx, firstTryTimeout)
	defer cancel()
	if details, err := admin.ListTopics(firstCtx, topics...); err == nil {
		return details, nil
	}
	return admin.ListTopics(ctx, topics...)
}

var errNotListed = errors.New("the broker's response omits this partition")

// Of returns a partition's bounds, or the reason why its leader has not reported them.
func (l ListedBounds) Of(topic string, partition int32) (Bounds, error) {
	var b Bounds
	lists := map[*int64]kadm.ListedOffsets{&b.Start: l.starts, &b.Readable: l.readable, &b.End: l.ends}
	for field, list := range lists {
		listed, ok := list.Lookup(topic, partition)
		if !ok || listed.Err != nil {
			return Bounds{}, cmp.Or(listed.Err, l.Err, l.listErr, errNotListed)
		}
		*field = listed.Offset
	}
	b.End = max(b.End, b.Readable) // The answers can come from different moments.
	return b, nil
}
