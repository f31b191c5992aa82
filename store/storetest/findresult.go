package storetest

import (
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
)

// findsResults provokes refused writes, which leave behind any result that the store wrote ahead of its record.
func findsResults(p *probe) {
	hs := p.handles(2)
	f, ok := ability[dedupe.ResultFinder](p, hs[1].Store)
	for _, size := range []int{10, 3000, 100 << 10} {
		what := func(of string) string { return fmt.Sprintf("a result of %d bytes, of %s", size, of) }
		before := claimed(newKey())
		hs[0].swap(dedupe.AbsentAt(noon()), before)
		hs[1].stored("a claim", before.Key, before)
		if !ok {
			continue
		}
		hs[1].findsNothing(f, "nobody wrote one", before)

		refused := dedupe.AtRevision(newRevision())
		hs[0].conflict(what("an answer whose record was refused"), refused, completionOf(before, size), before)
		hs[1].findsNothing(f, what("an answer whose record was refused"), before)

		own := completionOf(before, size)
		hs[0].conflict(what("the owner, whose record was refused"), refused.ByOwner(), own, before)
		another := before.Clone()
		another.Owner = newRevision()
		hs[1].findsNothing(f, what("another owner"), another)

		res, ok, err := f.FindResult(p.ctx, before)
		switch {
		case err != nil:
			p.errorf("%s: FindResult: got error %q", what("the owner"), err)
		case ok: // finding it is optional, because the provider can be asked
			hs[1].completes(what("the owner"), before, own, res)
		}
	}
}

// completionOf returns the record that completes a claim.
func completionOf(before dedupe.Record, size int) dedupe.Record {
	rec := completed(before.Key, noon())
	rec.Owner, rec.Result.Body = before.Owner, noise(size)
	return rec
}

func (h handle) findsNothing(f dedupe.ResultFinder, what string, rec dedupe.Record) {
	if res, ok, err := f.FindResult(h.p.ctx, rec); ok || err != nil {
		h.p.errorf("%s: FindResult: got a body of %d bytes, %t and error %v, want nothing found",
			what, len(res.Body), ok, err)
	}
}

// completes writes the completion with the result that FindResult returned.
func (h handle) completes(what string, before, own dedupe.Record, res dedupe.Result) {
	if res.Apart == "" {
		h.p.errorf("%s: FindResult: Apart is empty, want the note with which it is written", what)
	}
	found := own.Clone()
	found.Revision, found.Result = newRevision(), &res
	_, err := h.Swap(h.p.ctx, found.Key, dedupe.AtRevision(before.Revision), found)
	if err != nil {
		h.p.errorf("%s: Swap with what was found: got error %v, want success", what, err)
		return
	}
	own.Revision = found.Revision
	h.stored(what+", found and written", own.Key, own)
}
