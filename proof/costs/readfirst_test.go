package costs_test

import (
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// readFirst lists the paths of a store with ReadFirst.
func readFirst() []path {
	return []path{
		{
			"operation with a small result with `ReadFirst`: read, claim, completion",
			withReadFirst, runs(small),
			cost{requests: 3, write: 2, read: 1},
		},
		{
			"duplicate of that",
			func(r *rig) { withReadFirst(r); _ = r.do(1, small) }, runs(small),
			cost{requests: 1, read: 1},
		},
	}
}

func withReadFirst(r *rig) { r.withStore(dynamo.Config{ReadFirst: true}) }

func (r *rig) withStore(cfg dynamo.Config) {
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: r.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	var err error
	if r.store, err = dynamo.New(client, table, cfg); err != nil {
		r.t.Fatal(err)
	}
	r.withLedger(dedupe.Config{})
}
