package root_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// An orderedRedrive has numbered dead letters, more than fit in one write. Every tenth has the same record key.
type orderedRedrive struct {
	*harness

	client *kgo.Client
	line   string
}

const orderedCount = 90

// withOrderedRedrive gives the dead letters the values that largeValues has for their numbers.
func withOrderedRedrive(t *testing.T, largeValues map[int][]byte, f func(r orderedRedrive)) {
	t.Helper()
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_AUDIT_TABLE"] = "audit"
		h.exec("table create", exitOK)
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		for i := range orderedCount {
			basetest.Must(t, client.ProduceSync(t.Context(), &kgo.Record{
				Topic: "refunds.dead", Key: fmt.Append(nil, i%10), Value: append([]byte("1"), largeValues[i]...),
				Headers: []kgo.RecordHeader{
					{Key: queue.DefaultKeyAttribute, Value: fmt.Append(nil, i)},
					{Key: deadletter.AttributeReason, Value: []byte(deadletter.Exhausted)},
				},
			}).FirstErr())
		}
		f(orderedRedrive{h, client, "redrive --yes --limit 1000 " + onKafka + brokers})
	})
}

// wantSent checks that the topic holds each dead letter once and in order, except for the missing ones.
func (r orderedRedrive) wantSent(missing ...int) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	var got, want []int
	for ctx.Err() == nil {
		for _, record := range r.client.PollFetches(ctx).Records() {
			n, _ := strconv.Atoi(string(record.Headers[0].Value))
			got = append(got, n)
		}
	}
	for i := range orderedCount {
		if !slices.Contains(missing, i) {
			want = append(want, i)
		}
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("got the records %v, want %v", got, want)
	}
}

func incompressibleValue(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	return value
}

func TestKafkaRedriveKeepsOrderAcrossSlowChecksAndLargeRecords(t *testing.T) {
	large := incompressibleValue(600 << 10) // Two of these don't fit in one batch.
	withOrderedRedrive(t, map[int][]byte{20: large, 21: large}, func(r orderedRedrive) {
		r.server.Inject(awstest.Delay("BatchWriteItem", time.Second, 0).Once())
		r.timed(func() { r.exec(r.line, exitOK) })
		r.wantSent()
	})
}

func TestKafkaRedriveOfLargeRecordsDoesNotTimeOutOnSlowConnection(t *testing.T) {
	values, large := map[int][]byte{}, incompressibleValue(200<<10)
	for i := range 20 {
		values[i] = large
	}
	withOrderedRedrive(t, values, func(r orderedRedrive) {
		r.cluster.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			r.cluster.SleepControl(func() { time.Sleep(time.Second) })
			return nil, nil, false
		})
		r.exec(r.line, exitOK)
		r.wantSent()
	})
}

func TestRejectedKafkaRecordHoldsBackOnlyItsOwnKey(t *testing.T) {
	withOrderedRedrive(t, map[int][]byte{43: incompressibleValue(20_000)}, func(r orderedRedrive) {
		limit := []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("10000")}}
		_, err := kadm.NewClient(r.client).AlterTopicConfigs(r.t.Context(), limit, "refunds")
		basetest.Must(r.t, err)
		r.timed(func() {
			out := r.exec(r.line, exitRejected)
			wantTexts(r.t, out, "refunds.dead/0/43 stays", "refunds.dead/0/53 stays", "redriven to refunds: 85")
			basetest.WantEqual(r.t, "held back", strings.Count(out, "would overtake"), 4)
		})
		r.wantSent(43, 53, 63, 73, 83)
	})
}

func TestStoppedKafkaRedriveResumesInOrderWithoutDuplicates(t *testing.T) {
	for name, stop := range map[string]func(r orderedRedrive){
		"audit trail fails once": func(r orderedRedrive) {
			fault, writes := awstest.FailBefore("BatchWriteItem", 400, "ErrorThatTheSDKDoesNotRetry"), 0
			fault.Match = func(c awstest.Call) bool {
				if c.Operation == "BatchWriteItem" {
					writes++
				}
				return writes == 30
			}
			// The failure is slow, so that later dead letters are ready to be sent.
			fault.Before = func(context.Context, awstest.Call) { time.Sleep(time.Second) }
			r.server.Inject(fault.Once())
			r.timed(func() { wantTexts(r.t, r.exec(r.line, exitFailed), "redriven to refunds: 29") })
		},
		"broker denies the second write": func(r orderedRedrive) {
			r.cluster.ControlKey(kmsg.Produce.Int16(), denySecondProduce())
			wantTexts(r.t, r.exec(r.line, exitFailed), "WRITE on the topic refunds;", "redriven to refunds: 1\n")
			failures := strings.Count(r.exec("decisions --json", exitOK), `"error"`)
			basetest.WantEqual(r.t, "audit entries for failed redrives", failures, 63)
		},
		"interrupt": func(r orderedRedrive) {
			ctx, cancel := context.WithCancel(r.t.Context())
			defer cancel()
			r.server.Inject(awstest.Fault{Operation: "BatchWriteItem", After: func(context.Context, awstest.Call) {
				time.AfterFunc(50*time.Millisecond, cancel)
			}}.Once())
			r.timed(func() {
				if code, _, stderr := r.runIn(ctx, r.line); code == exitOK || strings.Contains(stderr, "refunds: 0") {
					r.t.Errorf("got exit %d and %s, want an incomplete redrive", code, stderr)
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOrderedRedrive(t, nil, func(r orderedRedrive) {
				stop(r)
				r.exec(r.line, exitOK)
				r.wantSent()
			})
		})
	}
}

func denySecondProduce() func(kmsg.Request) (kmsg.Response, error, bool) {
	writes := 0
	return func(request kmsg.Request) (kmsg.Response, error, bool) {
		produce, ok := request.(*kmsg.ProduceRequest)
		if writes++; !ok || writes != 2 {
			return nil, nil, false
		}
		return &kmsg.ProduceResponse{Version: produce.Version, Topics: []kmsg.ProduceResponseTopic{{
			Topic: produce.Topics[0].Topic, TopicID: produce.Topics[0].TopicID,
			Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: kerr.TopicAuthorizationFailed.Code}},
		}}}, nil, true
	}
}
