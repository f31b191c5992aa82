package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// endsEvery is how often the source asks for end offsets.
// Fetches are not enough: they can be old, and an empty one, such as behind an open transaction, tells nothing.
const endsEvery = 10 * time.Second

func (s *Source) learnEnds(ctx context.Context) {
	t := time.NewTicker(endsEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		s.noticeRecreation(ctx)
		within, cancel := context.WithTimeout(ctx, endsEvery)
		// The next round asks again for missing offsets.
		ends, _ := kadm.NewClient(s.side.client).ListEndOffsets(within, s.consumed()...)
		cancel()
		s.mu.Lock()
		for tp, p := range s.parts {
			if end, ok := ends.Lookup(tp.topic, tp.partition); ok && end.Err == nil {
				p.end = end.Offset
			}
		}
		s.mu.Unlock()
	}
}
