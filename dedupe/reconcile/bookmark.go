package reconcile

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// keepBookmark is how long a bookmark outlives its last write, for example after a deploy has added a route.
const keepBookmark = 30 * 24 * time.Hour

// A bookmark is a record in which processes keep a common position of type T. It only saves reads: if it is lost,
// a scan or a reading begins anew.
type bookmark[T any] struct {
	ledger *engine.Ledger
	rec    store.Record // as it was last read or written
}

// bookmarkOf returns the group's bookmark for one purpose.
//
// A scan passes over the records that its own process cannot act on. So processes may share a position only if each
// would do the same with every record, and as often. The key is a hash of all that decides this.
func bookmarkOf[T any](g *Group, purpose string) *bookmark[T] {
	first := g.first()
	same := fmt.Appendf(nil, "%s %d %d %d", purpose, first.cfg.ScanEvery, first.cfg.ScanRate, first.tuning.ScanSegments)
	for _, r := range g.runners {
		asks, sends := r.asks(), r.ledger.Config().Sender != nil
		same = fmt.Appendf(same, " %q %q %t %t %d", r.operation, r.source, asks, sends, r.tuning.ListEvery)
	}
	sum := sha256.Sum256(same)
	// A worker's permissions may cover only the keys of its own operations.
	key := dedupe.Key{Operation: first.operation, ID: fmt.Sprintf("%s-%x", engine.Bookmark, sum[:12])}
	return &bookmark[T]{ledger: first.ledger, rec: store.Record{Key: key}}
}

// load returns the stored position. It is zero if there is none, or if it cannot be understood.
// changed says that there is one, and that another process has written it since this one last read or wrote.
func (b *bookmark[T]) load(ctx context.Context) (at T, changed bool, _ error) {
	var rec store.Record
	err := recovering(func() (err error) {
		rec, err = b.ledger.Load(ctx, b.rec.Key)
		return err
	})
	if err != nil {
		return at, false, err
	}
	if rec.State != store.StateAbsent && !engine.IsBookmark(rec) {
		return at, false, fmt.Errorf("%w: an operation has the key %s", dedupe.ErrSetup, b.rec.Key.ID)
	}
	changed = rec.Revision != b.rec.Revision
	b.rec = rec
	var stored T
	if rec.Result == nil || json.Unmarshal(rec.Result.Body, &stored) != nil {
		return at, false, nil //nolint:nilerr // The next save replaces it.
	}
	return stored, changed, nil
}

// save replaces the position. It returns [store.ErrConflict] if another process has done so since the last load.
func (b *bookmark[T]) save(ctx context.Context, at T) error {
	body, err := json.Marshal(at)
	if err != nil {
		return err
	}
	now := b.ledger.Now().UTC().Truncate(time.Second)
	expect := store.AtRevision(b.rec.Revision)
	if b.rec.State == store.StateAbsent {
		expect = store.AbsentAt(now)
	}
	rec := store.Record{
		Schema: store.SchemaVersion, Key: b.rec.Key, Fingerprint: engine.Bookmark, Revision: rand.Text(),
		State: store.StateCompleted, Result: &store.Result{Body: body},
		CreatedAt: now,
		ExpiresAt: now.Add(keepBookmark),
		Recovery:  store.Recovery{Mode: store.Rerun},
		Lease:     store.Lease{ClaimedAt: now},
	}
	err = recovering(func() error {
		_, err := b.ledger.Store().Swap(ctx, rec.Key, expect, rec)
		return err
	})
	if err == nil {
		b.rec = rec
	}
	return err
}

// releaseTimeout bounds the last write of a stopping process.
const releaseTimeout = 2 * time.Second

// A lease lets one of several like processes do work that all of them need. Its holder shares a T with the others.
//
// No guarantee depends on a lease: two holders at once only cost reads.
type lease[T any] struct {
	mark  *bookmark[leased[T]]
	token string
	// longest is the longest lease that a holder takes.
	longest time.Duration
	// shared is this process's T. adopt gets the T of another process.
	shared *T
	adopt  func(T)

	holds bool // the last save has taken or renewed the lease
}

// leased is what the bookmark of a lease stores.
type leased[T any] struct {
	Shared T         `json:"shared"`
	Holder string    `json:"holder"`
	Until  time.Time `json:"until"` // zero once the holder has released the lease
}

func newLease[T any](g *Group, purpose string, longest time.Duration, shared *T, adopt func(T)) *lease[T] {
	return &lease[T]{
		mark: bookmarkOf[leased[T]](g, purpose), token: rand.Text(), longest: longest, shared: shared, adopt: adopt,
	}
}

// take saves the T, and takes or renews the lease. If another process holds it, take returns for how much longer.
// The error wraps [store.ErrConflict] if another process was quicker.
func (l *lease[T]) take(ctx context.Context, length time.Duration) (left time.Duration, _ error) {
	stored, changed, err := l.mark.load(ctx)
	if err != nil {
		return 0, err
	}
	now := l.mark.ledger.Now()
	if stored.Holder != l.token {
		l.holds = false
		if changed {
			l.adopt(stored.Shared)
		}
		// A lease that lasts much too long comes from a wrong clock, and must not stop the work.
		if left := stored.Until.Sub(now); left > 0 && left/2 <= l.longest {
			return left, nil
		}
	}
	if err := l.mark.save(ctx, leased[T]{*l.shared, l.token, now.Add(length)}); err != nil {
		return 0, err
	}
	l.holds = true
	return 0, nil
}

// release saves the T and ends the lease, even if ctx has ended. If that fails, the lease runs out.
func (l *lease[T]) release(ctx context.Context) {
	if !l.holds {
		return
	}
	l.holds = false
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(releaseTimeout, l.mark.ledger.Tuning().AskDrain))
	defer cancel()
	_ = l.mark.save(ctx, leased[T]{Shared: *l.shared, Holder: l.token})
}
