package consumer_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
)

func TestSecretURLInAKeyFuncsErrorStaysOutOfTheDeadLetter(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Key = consumer.KeyFunc(func(context.Context, *queue.Message) (string, error) {
			return "", errors.New(`Get "https://files.test/order?signature=s3cr3t": EOF`)
		})
		h.Queue.Send(message("k", `{}`))
		h.RunWorkerFor(time.Minute)
		if detail := h.Queue.DeadLetters()[0].Detail; !strings.Contains(detail, `"https://files.test": EOF`) {
			t.Errorf("got %q, want only the URL's scheme and host", detail)
		}
	})
}
