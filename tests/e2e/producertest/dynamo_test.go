package producertest_test

import (
	"crypto/rand"
	"net/http"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func onDynamo(t *testing.T, address string, via *http.Client) database {
	client := dynamodb.New(dynamodb.Options{
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &address, HTTPClient: via,
	})
	for _, table := range []string{"claimonce", "payouts"} {
		_, err := dynamo.Setup(t.Context(), client, table)
		wantErr(t, err, nil)
	}
	store, err := dynamo.New(client, "claimonce", dynamo.Config{})
	wantErr(t, err, nil)
	return database{
		store: store,
		produce: func(deduper *dedupe.Client, key dedupe.Key, o dedupe.OutboxMessage, commit bool) error {
			row := map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: rand.Text()}}
			put := &types.Put{TableName: aws.String("payouts"), Item: row}
			if !commit {
				put.ConditionExpression = aws.String("attribute_exists(id)")
			}
			return dynamo.SendTx(t.Context(), deduper, []types.TransactWriteItem{{Put: put}}, key, o)
		},
		rows: func() int {
			out, err := client.Scan(t.Context(), &dynamodb.ScanInput{TableName: aws.String("payouts")})
			wantErr(t, err, nil)
			return int(out.Count)
		},
	}
}

func inProcess(t *testing.T) (database, *awstest.Server) {
	server := awstest.New()
	return onDynamo(t, "http://dynamodb.invalid", server.Client()), server
}

func TestProducerSendsOnceOnDynamoDB(t *testing.T) {
	t.Parallel()
	db, _ := inProcess(t)
	producesOnce(t, db)
}
