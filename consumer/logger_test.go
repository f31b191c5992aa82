package consumer_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/store"
)

func TestUSR23_SourceInheritsTheLoggerUnlessItHasOne(t *testing.T) {
	for _, hasOwn := range []bool{false, true} {
		inCloud(t, func(t *testing.T, r *rig) {
			var shared, own page
			r.cfg.Logger = slog.New(slog.NewTextHandler(&shared, nil))
			loud, quiet := &shared, &own
			if hasOwn {
				r.cloud.access.Logger = slog.New(slog.NewTextHandler(&own, nil))
				loud, quiet = quiet, loud
			}
			r.cloud.maxReceives(5)
			source, err := adapter.New(r.cloud.sqs, r.cloud.queue, r.cloud.access)
			if err != nil {
				t.Fatal(err)
			}
			if err := source.Check(t.Context()); err != nil { // Open warns here, before a consumer exists.
				t.Fatal(err)
			}
			r.src, r.cloud = source, nil
			r.work(time.Second)
			const warning = "max_receive_count=5"
			if strings.Count(loud.String(), warning) != 1 || strings.Contains(quiet.String(), warning) {
				t.Errorf("own logger %v: got %q and %q, want one warning in the first", hasOwn, loud, quiet)
			}
		})
	}
}

type inheritor struct {
	store.Store
	store.Sender

	logger *slog.Logger
}

func (i *inheritor) InheritLogger(l *slog.Logger) { i.logger = l }

func TestUSR23_StoreAndSenderInheritTheLogger(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var store, sender inheritor
		r.cfg.Logger, r.cfg.Ledger.Sender = slog.New(slog.NewTextHandler(t.Output(), nil)), &sender
		if _, err := consumer.New(operation, r.queue, &store, consumer.JSON(r.run), r.cfg); err != nil {
			t.Fatal(err)
		}
		if store.logger != r.cfg.Logger || sender.logger != r.cfg.Logger {
			t.Errorf("got loggers %p and %p, want %p", store.logger, sender.logger, r.cfg.Logger)
		}
	})
}
