package producer_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store/memstore"
)

// enqueueTwiceAndWork gives three tenants the same ten keys, and one group each if the broker keeps order.
func enqueueTwiceAndWork(t *testing.T, b broker) {
	t.Helper()
	var jobs []producer.Job[Invoice]
	for _, job := range invoices(10) {
		for _, tenant := range []string{"acme", "globex", "initech"} {
			job.Operation, job.Tenant = "send-invoice", tenant
			if b.isOrdered {
				job.Group = "customer " + tenant
			}
			jobs = append(jobs, job)
		}
	}
	for range 2 {
		basetest.Must(t, producer.Enqueue(t.Context(), b.sender, b.to, jobs...))
	}
	ran := b.work(t, 2*len(jobs), consumer.TenantAttribute("Tenant"))
	basetest.WantEqual(t, "tenants", len(ran), 3)
	for tenant, numbers := range ran {
		if !b.isOrdered {
			slices.Sort(numbers)
		}
		basetest.WantEqual(t, "invoices of "+tenant, fmt.Sprint(numbers), "[0 1 2 3 4 5 6 7 8 9]")
	}
}

func TestJobsThatAreEnqueuedTwiceRunOnceAndInOrder(t *testing.T) {
	t.Parallel()
	onEachBroker(t, enqueueTwiceAndWork)
}

func TestGroupIsRefusedForAStandardQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		b, jobs := newQueue(t, newSQSClient(server), "jobs"), invoices(3)
		jobs[1].Group = "ann"
		wantError(t, producer.Enqueue(t.Context(), b.sender, b.to, jobs...),
			"nothing was enqueued", "2 of 3", "use a FIFO queue", "leave Group empty")
		basetest.WantEqual(t, "messages", len(server.Messages("jobs")), 0)
	})
}

func TestJobThatIsDueLaterRunsOnceIfEnqueuedAgainAfterTheWindow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		b, job := newQueue(t, newSQSClient(awstest.New()), "jobs"), invoices(1)[0]
		b.records, job.CreatedAt = memstore.New(), time.Now().Add(20*day)
		for _, want := range []string{"map[:[0]]", "map[]"} {
			basetest.Must(t, producer.Enqueue(t.Context(), b.sender, b.to, job))
			basetest.WantEqual(t, "invoices", fmt.Sprint(b.work(t, 1, consumer.TenantSource{})), want)
			time.Sleep(35 * day)
		}
	})
}

func TestOversizedJobStopsTheWholeCall(t *testing.T) {
	t.Parallel()
	onEachBroker(t, func(t *testing.T, b broker) {
		t.Helper()
		jobs := invoices(30)
		jobs[24].Body.To = strings.Repeat("a", 1<<20)
		err := producer.Enqueue(t.Context(), b.sender, b.to, jobs...)
		wantError(t, err, "nothing was enqueued", "25 of 30", "send a reference")
		basetest.WantEqual(t, "blames the configuration", errors.Is(err, dedupe.ErrMisconfigured), false)
		basetest.Must(t, producer.Enqueue(t.Context(), b.sender, b.to, jobs[29]))
		basetest.WantEqual(t, "invoices", fmt.Sprint(b.work(t, 1, consumer.TenantSource{})), "map[:[29]]")
	})
}

func TestMissingDestinationIsNamedWithoutAdviceAboutTheOutbox(t *testing.T) {
	t.Parallel()
	onEachBroker(t, func(t *testing.T, b broker) {
		t.Helper()
		err := producer.Enqueue(t.Context(), b.sender, strings.Replace(b.to, "jobs", "none", 1), invoices(100)...)
		wantError(t, err, "none")
		if !errors.Is(err, dedupe.ErrMisconfigured) || strings.Contains(err.Error(), "outbox") {
			t.Errorf("got %v, want ErrMisconfigured without a mention of the outbox", err)
		}
	})
}

// Each request takes a second, so the whole call outlasts the timeout of one request.
func TestQueueGetsTenJobsInEachRequest(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"jobs", "jobs.fifo"} {
		synctest.Test(t, func(t *testing.T) {
			server := awstest.New()
			b, jobs := newQueue(t, newSQSClient(server), name), invoices(2500)
			for i := range jobs {
				jobs[i].Tenant = fmt.Sprint("tenant-", i)
			}
			server.Inject(awstest.Delay("SendMessageBatch", time.Second, 0))
			basetest.Must(t, producer.Enqueue(t.Context(), b.sender, b.to, jobs...))
			basetest.WantEqual(t, "requests", server.CallCount("SendMessageBatch"), 250)
			basetest.WantEqual(t, "messages", len(server.Messages(name)), 2500)
		})
	}
}

func TestRepeatAfterAPartialFailureRunsEachJobOnceAndInOrder(t *testing.T) {
	t.Parallel()
	jobs := invoices(5)
	for i := range jobs {
		jobs[i].Group = "ann"
	}
	repeat := func(t *testing.T, b broker, heal func()) {
		t.Helper()
		wantError(t, producer.Enqueue(t.Context(), b.sender, b.to, jobs...), "safe to repeat the call")
		heal()
		basetest.Must(t, producer.Enqueue(t.Context(), b.sender, b.to, jobs...))
		basetest.WantEqual(t, "invoices", fmt.Sprint(b.work(t, 7, consumer.TenantSource{})), "map[:[0 1 2 3 4]]")
	}
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		fault := awstest.FailBefore("SendMessageBatch", http.StatusForbidden, "AccessDenied")
		requests := 0
		fault.Match = func(awstest.Call) bool {
			requests++
			return requests > 2
		}
		repeat(t, newQueue(t, newSQSClient(server), "jobs.fifo"), server.Inject(fault))
	})
	synctest.Test(t, func(t *testing.T) {
		cluster, b := newFakeTopic(t)
		rejectThirdProduce(cluster)
		repeat(t, b, func() {})
	})
}

func rejectThirdProduce(cluster *kfake.Cluster) {
	requests := 0
	cluster.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		requests++
		if requests < 3 {
			return nil, nil, false
		}
		topic, resp := r.(*kmsg.ProduceRequest).Topics[0], r.ResponseKind().(*kmsg.ProduceResponse)
		resp.Topics = []kmsg.ProduceResponseTopic{{
			Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{
				{Partition: topic.Partitions[0].Partition, ErrorCode: kerr.PolicyViolation.Code},
			},
		}}
		return resp, nil, true
	})
}

func TestLongListGivesUpAfterOneTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		b, start := newQueue(t, newSQSClient(server), "jobs"), time.Now()
		server.Inject(awstest.Delay("SendMessageBatch", time.Hour, 0))
		wantError(t, producer.Enqueue(t.Context(), b.sender, b.to, invoices(1000)...), "safe to repeat the call")
		basetest.WantEqual(t, "time", time.Since(start), 30*time.Second)
	})
}
