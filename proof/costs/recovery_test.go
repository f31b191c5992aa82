package costs_test

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// recovery are the paths of what went wrong, and of what takes long.
func recovery() []path {
	return []path{
		{"operation that takes 25 s: claim, renewal, completion", nil, runs(slow), cost{requests: 3, write: 3}},
		{
			"key whose record has expired: claim, completion",
			func(r *rig) { _ = r.do(1, small); time.Sleep(30 * 24 * time.Hour) },
			runs(small),
			cost{requests: 2, write: 2},
		},
		{
			"takeover after a crash: claim in two requests, completion",
			dies, runs(small),
			cost{requests: 3, write: 3},
		},
		{
			"reconciler: empty attention list", runs(small),
			asks(reconcile.StillUnknown("")),
			cost{requests: 16, read: 8},
		},
		{
			"the same with one record, still unknown", lostLongAgo,
			asks(reconcile.StillUnknown("")),
			cost{requests: 18, write: 1, read: 9},
		},
		{
			"the same, resolved as completed", lostLongAgo, asks(reconcile.CommittedJSON("re_1")),
			cost{requests: 19, write: 3, read: 9, index: 1},
		},
		{
			"the same, resolved as not committed", lostLongAgo, asks(reconcile.NotCommitted("none")),
			cost{requests: 19, write: 4, read: 9, index: 2},
		},
	}
}

func slow(context.Context, *dedupe.Operation) (string, error) {
	time.Sleep(25 * time.Second)
	return "re_1", nil
}

// dies is a claim of which nothing is heard again.
func dies(r *rig) {
	key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: "01JH0000000000000000000000"}
	req, err := ledgertest.Engine(r.ledger).Request(key, []byte(`{"amount":1}`))
	if err == nil {
		_, err = ledgertest.Engine(r.ledger).Claim(r.t.Context(), req)
	}
	if err != nil {
		r.t.Fatal(err)
	}
	time.Sleep(2 * time.Minute)
}

func lostLongAgo(r *rig) {
	_ = r.do(1, lost)
	time.Sleep(10 * time.Minute)
}

// asks is one pass over the list.
func asks(answer reconcile.Answer) func(*rig) {
	return func(r *rig) {
		by := reconcile.LookUp(func(context.Context, reconcile.Question) (reconcile.Answer, error) {
			return answer, nil
		})
		runner, err := reconcile.New(r.ledger, "refund", by, reconcile.Config{
			ProviderTimeout: time.Second, AskAfter: time.Minute, ScanEvery: reconcile.NeverScan,
		})
		if err == nil {
			_, err = runner.RunOnce(r.t.Context())
		}
		if err != nil {
			r.t.Error(err)
		}
	}
}
