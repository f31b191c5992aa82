package kafkatopic_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/broker/kafkatopic"
)

// newCluster returns an in-memory cluster with the topics orders and returns. Call it in a synctest bubble.
func newCluster(t *testing.T) (*kfake.Cluster, *kgo.Client) {
	t.Helper()
	var network kfake.VirtualNetwork
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(2, "orders", "returns"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.Dialer(network.DialContext),
		kgo.DisableClientMetrics(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return cluster, client
}

func commit(t *testing.T, client *kgo.Client, group, topic string, partition int32, offset int64) {
	t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, partition, offset, -1)
	if err := kadm.NewClient(client).CommitAllOffsets(t.Context(), group, offsets); err != nil {
		t.Fatal(err)
	}
}

func failListGroups(cluster *kfake.Cluster, failure *kerr.Error) {
	cluster.ControlKey(int16(kmsg.ListGroups), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		resp := kmsg.NewPtrListGroupsResponse()
		resp.Version = req.GetVersion()
		resp.ErrorCode = failure.Code
		return resp, nil, true
	})
}

func TestListReadersReturnsTheGroupsWithOffsetsOnEachTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, client := newCluster(t)
		commit(t, client, "shop", "orders", 0, 0)
		commit(t, client, "billing", "orders", 1, 7)
		commit(t, client, "support", "returns", 0, 3)

		readers, err := kafkatopic.ListReaders(t.Context(), client, "orders")
		const want = "map[orders:[{billing map[1:7]} {shop map[0:0]}]]"
		if got := fmt.Sprint(readers); got != want || err != nil {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	})
}

func TestListReadersTellsAMissingPermissionFromAFailure(t *testing.T) {
	t.Parallel()
	for failure, want := range map[*kerr.Error]bool{
		kerr.ClusterAuthorizationFailed: true, kerr.CoordinatorLoadInProgress: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster, client := newCluster(t)
			failListGroups(cluster, failure)
			_, err := kafkatopic.ListReaders(t.Context(), client, "orders")
			if got := kafkatopic.IsDenied(err); err == nil || got != want {
				t.Errorf("got the error %v, for which IsDenied is %t, want %t", err, got, want)
			}
		})
	}
}
