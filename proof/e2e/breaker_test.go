package e2e_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestOutageKeepsFIFOGroupsInOrder(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		o := r.Outage(time.Hour)
		r.cloud.useFIFO("300", 1) // One nack would make a dead letter.
		for g := range strings.SplitSeq("abcdefghijkl", "") {
			r.cloud.toGroup(g, g+"1", g+"2", g+"3")
		}
		defer r.Start().Stop()
		o.WantRecovery(36, 300)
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
		o.WantRecovery(100, 180)
		k.wantCommitted(50)
	})
}
