package awstest_test

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// claimsTable creates the table "claims", whose items have the key "id".
func claimsTable(server *awstest.Server) *dynamodb.Client {
	_, client := clientsOf(server)
	if err := makeTable(context.Background(), client, "claims"); err != nil {
		log.Fatal(err)
	}
	return client
}

// putClaim stores the item "refund 42".
func putClaim(client *dynamodb.Client, expires time.Time) {
	_, err := client.PutItem(context.Background(), &dynamodb.PutItemInput{
		TableName: aws.String("claims"),
		Item: map[string]types.AttributeValue{
			"id":      &types.AttributeValueMemberS{Value: "refund 42"},
			"expires": &types.AttributeValueMemberN{Value: strconv.FormatInt(expires.Unix(), 10)},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
}

// Items returns plain Go values, and does not count as a call.
func ExampleServer_Items() {
	server := awstest.New()
	putClaim(claimsTable(server), time.Now())
	for _, item := range server.Items("claims") {
		fmt.Println(item["id"])
	}
	// Output: refund 42
}

// A test can check which calls its code makes, and what DynamoDB would bill for them.
func ExampleServer_Calls() {
	server := awstest.New()
	client := claimsTable(server)
	server.ResetCalls() // The setup is not under test.

	putClaim(client, time.Now())
	for _, call := range server.Calls() {
		var in struct{ TableName string }
		if err := call.Decode(&in); err != nil {
			log.Fatal(err)
		}
		fmt.Println(call.Operation, "on", in.TableName)
	}
	fmt.Println("write units:", server.Usage("claims").Write)
	// Output:
	// PutItem on claims
	// write units: 1
}

// Only a consistent read is guaranteed to see the latest write.
func ExampleServer_SetReadLag() {
	server := awstest.New()
	client := claimsTable(server)
	server.SetReadLag(time.Hour)

	putClaim(client, time.Now())
	for _, consistent := range []bool{false, true} {
		out, err := client.GetItem(context.Background(), &dynamodb.GetItemInput{
			TableName: aws.String("claims"), ConsistentRead: &consistent,
			Key: map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "refund 42"}},
		})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("consistent: %t, found: %t\n", consistent, out.Item != nil)
	}
	// Output:
	// consistent: false, found: false
	// consistent: true, found: true
}

// An expired item stays in its table until the test deletes it. On AWS it can stay for days.
func ExampleServer_DeleteExpired() {
	server := awstest.New()
	client := claimsTable(server)
	ttl := &types.TimeToLiveSpecification{AttributeName: aws.String("expires"), Enabled: aws.Bool(true)}
	_, err := client.UpdateTimeToLive(context.Background(), &dynamodb.UpdateTimeToLiveInput{
		TableName: aws.String("claims"), TimeToLiveSpecification: ttl,
	})
	if err != nil {
		log.Fatal(err)
	}

	putClaim(client, time.Now().Add(-time.Hour))
	fmt.Println("items:", len(server.Items("claims")))
	fmt.Println("deleted:", server.DeleteExpired(time.Now()))
	// Output:
	// items: 1
	// deleted: 1
}
