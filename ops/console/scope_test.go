package console_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/ops/operator"
	operatorsqs "github.com/claimonce/claimonce/ops/operator/sqs"
)

// sharedQueue returns acme's console for an SQS queue. Its dead letters are 77 of another tenant, then one of acme.
func sharedQueue(t *testing.T) (*world, *awstest.Server) {
	t.Helper()
	server := awstest.New()
	client := awssqs.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	url, _, err := stage.MakeQueues(t.Context(), client, "refunds", "replies")
	consoletest.Must(t, err)
	for i := range 78 {
		tenant := "other"
		if i == 77 {
			tenant = "acme"
		}
		_, err := client.SendMessage(t.Context(), &awssqs.SendMessageInput{
			QueueUrl: new(url + "-dlq"), MessageBody: new("{}"),
			MessageAttributes: map[string]types.MessageAttributeValue{
				"Idempotency-Key": {DataType: new("String"), StringValue: new(tenant + "-" + strconv.Itoa(i))},
				"Tenant":          {DataType: new("String"), StringValue: &tenant},
			},
		})
		consoletest.Must(t, err)
	}
	return consoletest.New(t, func(c *console.Config) {
		c.Scope.Tenant, c.Hosts = "acme", []string{"localhost"}
		c.Desk.Queues = map[string]operator.Queue{
			"refund": operatorsqs.Queue{Client: client, URL: url},
		}
		c.Desk.Routing = map[string]operator.Routing{"refund": {Untyped: "refund"}}
	}), server
}

func TestATenantsConsoleFindsAndHoldsOnlyItsOwnLetters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, server := sharedQueue(t)
		p := look(w)
		pass(time.Minute)
		hidden := slices.DeleteFunc(server.Messages("refunds-dlq"), func(m awstest.Message) bool { return !m.InFlight })
		consoletest.Equal(t, "hidden letters", len(hidden), 1)
		consoletest.Equal(t, "records read", w.Store.Loads.Load(), 1)
		p.Has("acme-77").Lacks("other-")
	})
}

func TestATenantsConsoleShowsNoCountsOfASharedQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := sharedQueue(t)
		w.Open("").Lacks(">78<").Has("Cannot count the dead letters", "by tenant").
			Click("Dead letters").Lacks(">78<")
	})
}
