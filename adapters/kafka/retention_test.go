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
		topic       settings
		age, window time.Duration
		warns       bool
	}{
		"defaults": {nil, week, 15 * day, false},
		"short segments": {
			settings{"retention.ms": millis(30 * day), "segment.ms": millis(day)}, 30 * day, 32 * day, false,
		},
		"unlimited segments": {
			settings{"retention.ms": millis(60 * day), "segment.ms": "9223372036854775807"}, 60 * day, 68 * day, true,
		},
		"no cleanup policy": {settings{"cleanup.policy": ""}, queue.Forever, 15 * day, false},
		"both policies":     {settings{"cleanup.policy": "compact,delete"}, queue.Forever, 15 * day, false},
		"the sum overflows": {
			settings{"retention.ms": millis(200 * 365 * day), "segment.ms": millis(200 * 365 * day)},
			200 * 365 * day, 200*365*day + 8*day, false,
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
				basetest.WantEqual(t, "the age", got, c.age)
				basetest.WantEqual(t, "advice on segment.ms", strings.Contains(log.String(), "segment.ms"), c.warns)
				basetest.WantEqual(t, "the window", s.Describe().Window, c.window)
			})
		})
	}
}

// A quiet partition keeps a record until the newest record of its segment has expired. The default window covers that.
// A shorter one is safe too, because the age check then rejects the record.
func TestRewindDoesNotRepeatARecordThatOutlivedItsRetention(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		retention, window time.Duration
		deadLetters       int
	}{
		"the default window":     {30 * day, 0, 0},
		"a window of eight days": {week, 8 * day, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				x.cfg.Recovery, x.cfg.Dedupe.Window = dedupe.AtMostOnce(), c.window
				x.setRetention(c.retention)
				first := x.start()
				x.produceJobs(0, 1)
				atTheEnd := func() bool { return x.committed()[0] == 1 }
				x.await("the job is done", time.Minute, atTheEnd)
				first.stop()

				x.setRetention(c.retention + week) // The fake broker has no segments, and deletes records on time.
				time.Sleep(c.retention + 6*day)
				x.withAdmin(func(admin *kadm.Client) {
					var start kadm.Offsets
					start.AddOffset(x.kafka.Topic, 0, 0, -1)
					basetest.Must(t, admin.CommitAllOffsets(t.Context(), x.kafka.Group, start))
				})
				x.setRetention(c.retention)
				x.start()
				x.await("the job is read again", time.Minute, atTheEnd)
				x.wantRanOnce(1)
				basetest.WantEqual(t, "dead letters", len(x.dead()), c.deadLetters)
			})
		})
	}
}
