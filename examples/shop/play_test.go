package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

const counts = `{"jobs":300,"double_effects":0,"lost":0,"late_mails":0,"unknown_type_kept":true}` + "\n"

func output(t *testing.T, onlyCounts bool) string {
	t.Helper()
	var out strings.Builder
	synctest.Test(t, func(t *testing.T) {
		if err := run(t.Context(), onlyCounts, &out); err != nil {
			t.Error(err)
		}
	})
	return out.String()
}

func TestEachJobTakesEffectOnce(t *testing.T) {
	t.Parallel()
	if got := output(t, true); got != counts {
		t.Errorf("got %s, want %s", got, counts)
	}
}

func TestStoryHasEachFault(t *testing.T) {
	t.Parallel()
	got := output(t, false)
	for _, want := range []string{
		"33 refunds are waiting, and 0 mails", "Refunds of order-80: 1",
		"3 vouchers are sent", "0 dead letters", counts,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got this story, want %q in it:\n%s", want, got)
		}
	}
}

func TestEachCountShowsItsMistake(t *testing.T) {
	t.Parallel()
	const refund, mail = 0, 1
	for name, c := range map[string]struct {
		mistake func(*consumer.Config)
		shows   func(report) bool
	}{
		"a refund just runs again after a crash": {
			func(cfg *consumer.Config) { cfg.Routes[refund].Recovery = dedupe.AtLeastOnce() },
			func(r report) bool { return r.DoubleEffects > 0 },
		},
		"mails are never sent": {
			func(cfg *consumer.Config) {
				cfg.Routes[mail].Handler = consumer.Job(func(context.Context, Order) error { return nil })
				cfg.Routes[mail].Recovery = dedupe.AtLeastOnce()
			},
			func(r report) bool { return r.LateMails == ordersPerAct && r.Lost == 3*ordersPerAct },
		},
		"the unknown type is skipped": {
			func(cfg *consumer.Config) {
				cfg.RoutingKey = consumer.KeyFunc(func(m *queue.Message) (name string, ignore bool, err error) {
					name, _, err = m.Attribute(queue.DefaultOperationAttribute)
					return name, name == "voucher", err
				})
			},
			func(r report) bool { return !r.UnknownTypeKept && r.Lost >= vouchers },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				got, err := play(t.Context(), io.Discard, c.mistake)
				if err != nil || !c.shows(got) || got.verdict() == nil {
					t.Errorf("got %+v and %v, want the mistake counted", got, err)
				}
			})
		})
	}
}
