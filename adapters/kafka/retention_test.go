package kafka_test

import (
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

const day, week = 24 * time.Hour, 7 * 24 * time.Hour

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

func TestMaxRedeliveryAgeFollowsTheTopicsSettings(t *testing.T) {
	t.Parallel()
	type settings = map[string]string
	for name, c := range map[string]struct {
		topic settings
		want  time.Duration
		warns bool
	}{
		"defaults":           {nil, 2 * week, false},
		"short segments":     {settings{"retention.ms": millis(30 * day), "segment.ms": millis(day)}, 31 * day, false},
		"unlimited segments": {settings{"segment.ms": "9223372036854775807"}, queue.Forever, true},
		"no cleanup policy":  {settings{"cleanup.policy": ""}, queue.Forever, false},
		"both policies":      {settings{"cleanup.policy": "compact,delete"}, queue.Forever, false},
		"the sum overflows": {
			settings{"retention.ms": millis(queue.Forever - day), "segment.ms": millis(week)}, queue.Forever, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b, err := newBroker(t.Context())
				basetest.Must(t, err)
				defer b.Close()
				basetest.Must(t, b.CreateTopic("kept", 1, c.topic))
				var log basetest.SyncBuffer
				cfg := b.config()
				cfg.Topic = "kept"
				cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
				s := cfg.source()
				got, err := s.Describe().MaxRedeliveryAge(t.Context())
				basetest.Must(t, errors.Join(err, s.Check(t.Context()), s.Close(t.Context())))
				basetest.WantEqual(t, "the age", got, c.want)
				basetest.WantEqual(t, "advice on segment.ms", strings.Contains(log.String(), "segment.ms"), c.warns)
				if c.want != queue.Forever {
					basetest.WantEqual(t, "the window", s.Describe().Window, c.want+day)
				}
			})
		})
	}
}

// A quiet partition keeps a record until the newest record of its segment has expired.
func TestRewindSkipsARecordThatOutlivedItsRetention(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.cfg.Recovery = dedupe.AtMostOnce()
		x.setRetention(30 * day)
		first := x.start()
		x.produceJobs(0, 1)
		atTheEnd := func() bool { return x.committed()[0] == 1 }
		x.await("the job is done", time.Minute, atTheEnd)
		first.stop()

		x.setRetention(37 * day) // The fake broker has no segments, and would delete the record on time.
		time.Sleep(36 * day)
		x.withAdmin(func(admin *kadm.Client) {
			var start kadm.Offsets
			start.AddOffset(x.kafka.Topic, 0, 0, -1)
			basetest.Must(t, admin.CommitAllOffsets(t.Context(), x.kafka.Group, start))
		})
		x.start()
		x.await("the job is read again", time.Minute, atTheEnd)
		x.wantRanOnce(1)
		basetest.WantEqual(t, "dead letters", len(x.dead()), 0)
	})
}
