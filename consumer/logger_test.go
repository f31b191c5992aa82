package consumer_test

import (
	"log/slog"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/store"
)

type inheritor struct {
	store.Store
	store.Sender

	logger *slog.Logger
}

func (i *inheritor) InheritLogger(l *slog.Logger) { i.logger = l }

func TestUSR23_StoreAndSenderInheritTheLogger(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var store, sender inheritor
		r.Config.Logger, r.Config.Ledger.Sender = slog.New(slog.NewTextHandler(t.Output(), nil)), &sender
		if _, err := consumer.New(operation, r.Queue, &store, consumer.JSON(r.Run), r.Config); err != nil {
			t.Fatal(err)
		}
		if store.logger != r.Config.Logger || sender.logger != r.Config.Logger {
			t.Errorf("got loggers %p and %p, want %p", store.logger, sender.logger, r.Config.Logger)
		}
	})
}
