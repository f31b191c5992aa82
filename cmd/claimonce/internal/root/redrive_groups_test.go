package root_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A sharedTopic is the topic "refunds", which the groups billing and workers read, with one dead letter. Only workers
// reads the topic "private".
type sharedTopic struct {
	*harness

	client *kgo.Client
	flags  string // lacks --topic
}

func openSharedTopic(h *harness) sharedTopic {
	client, brokers := openTopics(h, "refunds", "private", "unread", "refunds.dead")
	s := sharedTopic{h, client, " -o refund --dead-letters refunds.dead --brokers " + brokers}
	s.commit("billing", "refunds")
	s.commit("workers", "refunds")
	s.commit("workers", "private")
	h.attempt(keyOf("order-1"), errReset)
	h.produceDeadLetter(client, "order-1", deadletter.Exhausted,
		kgo.RecordHeader{Key: deadletter.AttributeSource, Value: []byte("refunds/0/0")},
		kgo.RecordHeader{
			Key: deadletter.AttributeIdentity, Value: []byte(`{"operation":"refund","tenant":"acme","key":"order-1"}`),
		})
	return s
}

func (s sharedTopic) commit(group, topic string) {
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, 0, -1)
	basetest.Must(s.t, kadm.NewClient(s.client).CommitAllOffsets(s.t.Context(), group, offsets))
}

func (s sharedTopic) wantRecords(want int64) {
	s.t.Helper()
	ends, err := kadm.NewClient(s.client).ListEndOffsets(s.t.Context(), "refunds")
	basetest.Must(s.t, err)
	basetest.WantEqual(s.t, "records in the shared topic", ends["refunds"][0].Offset, want)
}

func (s sharedTopic) failListGroups(failure *kerr.Error) {
	s.cluster.ControlKey(kmsg.ListGroups.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		s.cluster.KeepControl()
		response := r.ResponseKind().(*kmsg.ListGroupsResponse)
		response.ErrorCode = failure.Code
		return response, nil, true
	})
}

func TestRedriveToASharedTopicNeedsEveryGroupConfirmed(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := openSharedTopic(h)
		redrive := "redrive --yes --topic refunds" + s.flags
		for _, flags := range []string{" order-1 --invalid", " --safe-group workers", " --safe-group billing"} {
			h.exec(redrive+flags, exitRejected)
		}
		out := h.exec(redrive, exitRejected)
		wantTexts(t, out, "several consumer groups (billing, workers)",
			"docs/dead-letters.md#redrive-to-a-private-topic")
		confirmed := nextCommand(t, out)

		s.commit("audit", "refunds") // An earlier confirmation does not cover a new group.
		out = h.exec(confirmed+" --yes", exitRejected)
		s.wantRecords(0)
		h.wantText(nextCommand(t, out)+" --yes", "redriven to refunds: 1")
		s.wantRecords(1)
	})
}

func TestRedriveToAPrivateTopicNeedsNoConfirmation(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := openSharedTopic(h)
		h.wantText("redrive --yes --topic private --renamed-topic refunds=private"+s.flags, "redriven to private: 1")
		s.wantRecords(0)
	})
}

func TestRedriveOnlyWarnsIfTheUserMayNotListGroups(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := openSharedTopic(h)
		s.failListGroups(kerr.ClusterAuthorizationFailed)
		h.wantText("redrive --yes --topic refunds"+s.flags, "Every consumer group", "redriven to refunds: 1")
	})
}

func TestRedriveIsRefusedIfTheBrokerFailsToListTheGroups(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := openSharedTopic(h)
		s.failListGroups(kerr.CoordinatorLoadInProgress)
		out := h.exec("redrive --yes --topic refunds --safe-group workers"+s.flags, exitRejected)
		wantTexts(t, out, "failed to list the consumer groups")
		s.wantRecords(0)
		h.wantText(nextCommand(t, out)+" --yes", "redriven to refunds: 1")
	})
}

func TestRedriveIsRefusedUntilAGroupReadsThePrivateTopic(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := openSharedTopic(h)
		redrive := "redrive --yes --topic unread --renamed-topic refunds=unread --invalid --safe-group workers" +
			s.flags
		wantTexts(t, h.exec(redrive, exitRejected), "no consumer group is known to read the topic unread")
		s.commit("workers", "unread")
		h.wantText(redrive, "redriven to unread: 1")
	})
}

func TestConsoleRedrivesToASharedTopicOnlyOnceItsGroupsAreConfirmed(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := openSharedTopic(h)
		h.console("--decide --topic refunds"+s.flags, func(b consoletest.BrowserPage) {
			form := previewRedrive(b).WantHTML("private topic", "billing, workers")
			form.Submit("Redrive", "reason=fixed", "safe-groups=").WantHTML("Check the other consumer groups first")
			s.wantRecords(0)
			form.Submit("Redrive", "reason=fixed").WantText("Done")
		})
		s.wantRecords(1)
	})
}
