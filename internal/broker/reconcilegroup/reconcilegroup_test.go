package reconcilegroup_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/broker/reconcilegroup"
)

func TestParseReadsStoredGroups(t *testing.T) {
	t.Parallel()
	const queue, topic = "the queue refunds of the account 1 in eu-west-1", "the topic refunds in the group g"
	for group, want := range map[string]reconcilegroup.Parts{
		"":                             {},
		"payments":                     {Subscriber: "payments"},
		"the queue refunds":            {Subscriber: "the queue refunds", SQSQueue: "refunds"},
		queue + " for the tenant acme": {Subscriber: queue, SQSQueue: "refunds"},
		topic:                          {Subscriber: topic, IsKafka: true},
		topic + " for the tenant acme": {Subscriber: topic, IsKafka: true},
		topic + " of the cluster eu":   {Subscriber: topic, IsKafka: true, HasCluster: true},
		topic + " of the cluster eu for the tenant acme": {Subscriber: topic, IsKafka: true, HasCluster: true},
	} {
		if got := reconcilegroup.Parse(group); got != want {
			t.Errorf("%q: got %+v, want %+v", group, got, want)
		}
	}
}
