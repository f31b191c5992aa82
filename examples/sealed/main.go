// Command sealed encrypts results with AES-256-GCM before they are stored. A duplicate gets the decrypted result, even
// after a key rotation. DynamoDB runs in this process.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

func main() {
	if err := run(context.Background(), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "sealed:", err)
		os.Exit(1)
	}
}

const secret = "DE89 3704 0044 0532 0130 00" //nolint:gosec // an account number made up for this, no credential

type account struct {
	IBAN string `json:"iban"`
}

func run(ctx context.Context, out io.Writer) error {
	store, err := embedded(ctx)
	if err != nil {
		return err
	}
	keys := map[string][]byte{"2025": newKey()}
	before, err := ledger(store, "2025", keys)
	if err != nil {
		return err
	}
	first := dedupe.Key{Tenant: "acme", Operation: "open-account", ID: "customer-1"}
	if err := answer(ctx, out, "first request", before, first); err != nil {
		return err
	}
	if err := show(ctx, out, store, first); err != nil {
		return err
	}
	if err := answer(ctx, out, "duplicate", before, first); err != nil {
		return err
	}
	keys["2026"] = newKey()
	after, err := ledger(store, "2026", keys)
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "the key is rotated: 2026 seals, 2025 still opens")
	if err := answer(ctx, out, "duplicate of the old one", after, first); err != nil {
		return err
	}
	second := first
	second.ID = "customer-2"
	if err := answer(ctx, out, "another request", after, second); err != nil {
		return err
	}
	return show(ctx, out, store, second)
}

// ledger returns a ledger that seals its results.
func ledger(store store.Store, seal string, keys map[string][]byte) (*dedupe.Ledger, error) {
	codec, err := newCodec(seal, keys)
	if err != nil {
		return nil, err
	}
	keeper, err := results.New(results.Config{Codec: codec})
	if err != nil {
		return nil, err
	}
	return dedupe.NewLedger(store, dedupe.Config{Results: keeper})
}

func answer(ctx context.Context, out io.Writer, what string, l *dedupe.Ledger, key dedupe.Key) error {
	open := func(context.Context, *dedupe.Operation) (account, error) { return account{IBAN: secret}, nil }
	reply, err := dedupe.Do(ctx, l, key, []byte("{}"), dedupe.AtMostOnce(), open)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%s: %s (replayed: %t)\n", what, reply.Value.IBAN, reply.Replayed)
	return nil
}

// show prints the stored data.
func show(ctx context.Context, out io.Writer, store store.Store, key dedupe.Key) error {
	rec, err := store.Load(ctx, key)
	if err != nil {
		return err
	}
	if rec.Result == nil || len(rec.Result.Body) == 0 {
		return fmt.Errorf("the record of %s holds no result", key.ID)
	}
	body := rec.Result.Body
	fmt.Fprintf(out, "the table holds %d bytes, encoding %s, sealed by key %s, readable: %t\n",
		len(body), rec.Result.Encoding, body[1:1+int(body[0])], bytes.Contains(body, []byte(secret)))
	return nil
}

func newKey() []byte {
	key := make([]byte, keySize)
	_, _ = rand.Read(key) // never fails: see its documentation
	return key
}

// embedded returns a store on an in-process DynamoDB.
func embedded(ctx context.Context) (*dynamo.Store, error) {
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("embedded", "embedded", ""),
		HTTPClient: awstest.New(awstest.Config{}).Client(), BaseEndpoint: aws.String("http://embedded.invalid"),
	})
	if _, err := dynamo.Setup(ctx, client, "claimonce"); err != nil {
		return nil, err
	}
	return dynamo.New(client, "claimonce", dynamo.Config{})
}
