package root_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRefusedProducerIDIsExplained(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		_, brokers := openTopics(h, "refunds", "refunds.dead")
		h.cluster.ControlKey(int16(kmsg.InitProducerID), func(req kmsg.Request) (kmsg.Response, error, bool) {
			h.cluster.KeepControl()
			resp := kmsg.NewPtrInitProducerIDResponse()
			resp.Version, resp.ErrorCode = req.GetVersion(), kerr.ClusterAuthorizationFailed.Code
			return resp, nil, true
		})
		h.exec("doctor "+onKafka+brokers, 0)
		wantTexts(t, h.exec("doctor --as-worker "+onKafka+brokers, exitFailed), "WriteDataIdempotently")
		wantTexts(t, h.exec("send --topic refunds --brokers "+brokers+" order-1 1200", exitFailed),
			"WriteDataIdempotently")
	})
}
