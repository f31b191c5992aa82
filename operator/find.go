package operator

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

// ErrNoOperation means that a bare key was given without the name of its operation.
var ErrNoOperation = errors.New("the key needs an operation")

// A Scope narrows a search. An empty field matches everything.
type Scope struct{ Tenant, Operation string }

// Has reports whether a key is in the scope.
func (s Scope) Has(k dedupe.Key) bool {
	return (s.Operation == "" || k.Operation == s.Operation) && (s.Tenant == "" || k.Tenant == s.Tenant)
}

// A Ref names an operation by its Key or by its key's Hash, never by both.
type Ref struct {
	Key  dedupe.Key
	Hash string
}

// Parse accepts "hash:" followed by a [dedupe.Key.Hash], a whole [dedupe.Key.StoreID], or a bare key of the scope.
// It tries them in that order. So a key that looks like a hash or an id must be given as a whole id.
func (s Scope) Parse(text string) (Ref, error) {
	if hash, ok := strings.CutPrefix(text, "hash:"); ok && hash != "" {
		return Ref{Hash: hash}, nil
	}
	if key, err := dedupe.ParseStoreID(text); err == nil {
		return Ref{Key: key}, nil
	}
	if s.Operation == "" {
		return Ref{}, ErrNoOperation
	}
	return Ref{Key: dedupe.Key{Tenant: s.Tenant, Operation: s.Operation, ID: text}}, nil
}

// Find loads the record that text names: see [Scope.Parse]. It costs one read, plus [Desk.Waiting] for a hash.
// It never scans, so a hash that is not on the attention list gives [ErrNotFound].
func (d *Desk) Find(ctx context.Context, s Scope, text string) (dedupe.Record, error) {
	ref, err := s.Parse(text)
	if err != nil {
		return dedupe.Record{}, err
	}
	if ref.Hash == "" {
		return d.Load(ctx, ref.Key)
	}
	waiting, err := d.Waiting(ctx, s)
	for _, rec := range waiting {
		if rec.Key.Hash() == ref.Hash {
			return d.Load(ctx, rec.Key)
		}
	}
	return dedupe.Record{}, cmp.Or(err, ErrNotFound)
}
