package kafka_test

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
)

// An empty value, a record without a key, and a stub that was moved back all look a little like a tombstone.
func TestOnlyATombstoneIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.kafka.SkipTombstones = true
		tombstone, empty, keyless, stub := job("a", "tombstone", 0), job("b", "empty", 0), job("", "keyless", 0),
			job("c", "stub", 0)
		tombstone.Value, empty.Value, keyless.Value, stub.Value = nil, []byte{}, nil, nil
		stub.Headers = append(stub.Headers, kgo.RecordHeader{Key: kafka.HeaderStub, Value: []byte("2000000")})
		x.produce(tombstone, empty, keyless, stub)
		x.start()
		x.await("the position moves", time.Minute, func() bool { return x.committed()[0] == 4 })
		if got, want := x.ran(), map[string]int{"empty": 1, "keyless": 1}; !maps.Equal(got, want) {
			t.Errorf("got the effects %v, want %v", got, want)
		}
		if dead := x.dead(); len(dead) != 1 || header(dead[0], keyHeader) != "stub" {
			t.Errorf("got %d dead letters, want only the stub", len(dead))
		}
	})
}
