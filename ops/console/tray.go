package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/admin"
)

const (
	maxLetters = 50
	maxReason  = 64 // bytes
	maxHold    = 15 * time.Minute
)

// A tray holds the dead letters that somebody has received from one queue. All people see the same tray.
//
// Invariants:
//   - mu guards all fields below it. It is held during a redrive, so two people cannot send the same letter.
//   - While batch is set, timer runs, and hands the letters back at until. So a closed tab holds none for long.
type tray struct {
	queue   string // its name in Client.Queues
	routing admin.Routing

	mu      sync.Mutex
	batch   *admin.Batch // nil if nothing is held
	letters []letter     // those not yet redriven, in the batch's order
	by      string
	until   time.Time
	timer   *time.Timer
}

type letter struct {
	admin.Letter
	Item     string    // random, so that an old form cannot name a letter of a later look
	Proposal *proposal // set only for a page
}

// CanGo reports whether the operator may select the letter. Selecting an invalid one says that the worker is fixed.
func (l letter) CanGo() bool { return l.Goes(admin.Include{Invalid: true}) }

// Harmless reports whether a redrive helps and cannot pay again.
func (l letter) Harmless() bool { return l.Goes(admin.Include{}) && !l.CanPayAgain }

// DeadFor is the reason's code, as logs and the command line spell it.
// A producer can forge it, so it is cut short.
func (l letter) DeadFor() string {
	return cmp.Or(excerptOf([]byte(l.Message.DeadFor), maxReason).Text, "Moved by the broker")
}

// withTray locks the tray that the form names.
func (c *Console) withTray(
	handle func(context.Context, visit, *tray) (page, error),
) func(context.Context, visit) (page, error) {
	return func(ctx context.Context, v visit) (page, error) {
		t, ok := c.trays[v.form.Get("queue")]
		if !ok {
			return page{}, noSuchQueue()
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		return handle(ctx, v, t)
	}
}

func noSuchQueue() error { return statusError{http.StatusNotFound, "This console has no such queue."} }

// trayOf returns the tray of the first queue that carries the operation, or nil.
func (c *Console) trayOf(operation string) *tray {
	for _, q := range c.watcher.queues {
		if t := c.trays[q.name]; slices.Contains(t.routing.Operations, operation) {
			return t
		}
	}
	return nil
}

func (c *Console) lookAtLetters(ctx context.Context, v visit, t *tray) (page, error) {
	err := c.fill(ctx, v, t)
	name := url.QueryEscape(t.queue)
	if len(t.letters) == 0 {
		return page{location: "letters?none=" + name}, err
	}
	return page{location: "letters#queue-" + name}, err
}

// fill replaces the tray's letters. With ids, it takes only the letters of those records.
func (c *Console) fill(ctx context.Context, v visit, t *tray, ids ...string) error {
	if err := t.handBack(ctx); err != nil {
		return err
	}
	selection := admin.Selection{Routing: t.routing, Scope: admin.Scope(c.cfg.Scope), Limit: maxLetters, Keys: ids}
	// Without Hosts the console serves this machine, whose user can redrive any letter of the queue anyway.
	selection.OnlyPlaced = c.cfg.Scope.Operation != "" && len(c.cfg.Hosts) > 0
	redriver, err := c.cfg.Client.Queues[t.queue].Open(ctx)
	if err != nil {
		return err
	}
	batch, err := c.client.Look(ctx, admin.Redriver(*redriver), selection)
	if err != nil {
		return err
	}
	t.batch = batch
	t.by = v.Name
	t.until = cmp.Or(batch.Until, time.Now().Add(maxHold))
	for _, l := range batch.Letters {
		l.Why = strings.ReplaceAll(l.Why, " with --invalid", "") // The console needs no flag for that.
		t.letters = append(t.letters, letter{Letter: l, Item: rand.Text()})
	}
	t.timer = time.AfterFunc(time.Until(t.until), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.batch == batch {
			c.emptyTray(context.WithoutCancel(ctx), t)
		}
	})
	if len(t.letters) == 0 {
		return t.handBack(ctx)
	}
	return nil
}

func (c *Console) handBack(ctx context.Context, _ visit, t *tray) (page, error) {
	defer c.watcher.outdated.Store(true)
	return page{location: "letters"}, t.handBack(ctx)
}

// emptyTray only logs a failure, because no request waits for it.
func (c *Console) emptyTray(ctx context.Context, t *tray) {
	if err := t.handBack(ctx); err != nil {
		c.cfg.Logger.ErrorContext(ctx, "console: the dead-letter queue did not close cleanly", "err", err)
	}
}

// handBack needs the lock.
func (t *tray) handBack(ctx context.Context) error {
	batch := t.batch
	if batch == nil {
		return nil
	}
	t.timer.Stop()
	t.batch = nil
	t.letters = nil
	return batch.Close(ctx)
}
