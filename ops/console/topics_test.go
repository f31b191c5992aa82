package console_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
)

// twoTopics has a destination only for the letter with the key "from-us".
type twoTopics struct{ operator.Queue }

func (q twoTopics) Open(ctx context.Context) (*operator.Route, error) {
	route, err := q.Queue.Open(ctx)
	route.Name = "orders.eu, orders.us"
	route.To = func(m *queue.Message) (string, error) {
		if strings.HasSuffix(string(m.Body), "from-us") {
			return "orders.us", nil
		}
		return "", errors.New("it came from a topic that is not named")
	}
	return route, err
}

func TestAPreviewNamesTheTopicAndALetterWithoutOneStays(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("from-us", "from-elsewhere")
		look(w).Has("It must stay", "a topic that is not named").
			Press("Preview the redrive").Has("goes to orders.us").Press("Redrive", "reason=fixed")
		consoletest.Equal(t, "redriven", fmt.Sprint(w.Queue.Sent), "[from-us]")
	}, func(c *console.Config) { c.Desk.Queues["refund"] = twoTopics{c.Desk.Queues["refund"]} })
}
