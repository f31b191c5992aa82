package e2e_test

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func TestOutageKeepsFIFOGroupsInOrder(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		o := r.Outage(time.Hour)
		r.cloud.useFIFO("300", 1) // One nack would make a dead letter.
		for g := range strings.SplitSeq("abcdefghijkl", "") {
			r.cloud.toGroup(g, g+"1", g+"2", g+"3")
		}
		defer r.Start().Stop()
		o.WantRecovery(36, 600)
		r.cloud.wantEmpty()
		slices.SortStableFunc(o.Paid, func(a, b string) int { return cmp.Compare(a[0], b[0]) })
		if !slices.IsSorted(o.Paid) {
			t.Errorf("got %v, want each group in order", o.Paid)
		}
	})
}

func TestOutageOnKafkaSurvivesARebalance(t *testing.T) {
	onTopic(t, func(t *testing.T, r *rig, k *topic) {
		o := r.Outage(20 * time.Minute)
		k.fill("k", 50)
		defer k.start(r).Stop()
		elapse(15 * time.Minute)
		defer k.start(r).Stop()
		o.WantRecovery(100, 1400)
		k.wantCommitted(50)
	})
}

func TestUSR16_DefaultsOutlastAnHourOfProviderOutage(t *testing.T) {
	for _, kind := range []string{"standard", "FIFO"} {
		t.Run(kind, func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				r.Config.Ledger.AttemptBound = 0
				if kind == "FIFO" {
					r.cloud.useFIFO("60", 100)
					r.cloud.toGroup("g", "k1", "k2")
				} else {
					r.cloud.maxReceives(100) // as in localstack/ and the Terraform module
					r.cloud.keyed("k1", `{"amount":1}`)
				}
				back := time.Now().Add(time.Hour)
				r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
					if time.Now().Before(back) {
						return "", dedupe.NotCommitted(errPlain)
					}
					return "done", nil
				}
				r.Work(time.Hour + 11*time.Minute)
				r.cloud.wantEmpty()
			})
		})
	}
}
