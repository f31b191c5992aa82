// Package task is the contract between the comparison's driver and its contenders. A contender is a process that gets a
// [Task] as its only argument, handles that many messages, and prints a [Report].
package task

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

// A Task tells a contender where its queue and table are, and how many messages to handle.
type Task struct {
	Variant  string // of a contender that has several
	Messages int    // to handle, then the run is over
	Workers  int    // handlers at a time
	Profile  string // file for a profile of the CPU; none if empty
	// Shared: other processes work on the same messages, and the run is over when standard input ends.
	Shared bool

	Endpoint, QueueURL, Table string // of SQS and DynamoDB

	Brokers           []string // of Kafka
	Topic, DeadLetter string

	// The rest is set only in the comparison of crashes.

	Provider string // the URL of the payment provider, which the handler then calls
	// SearchFirst makes the handler look for its key at the provider, and pay only if it finds nothing.
	SearchFirst bool
	Database    string // the address of PostgreSQL
}

// Command returns the command that runs a contender's program on this task. Start it at once, because its start-up
// time counts from this call.
func (t Task) Command(ctx context.Context, program string) (*exec.Cmd, error) {
	arg, err := json.Marshal(t)
	if err != nil {
		return nil, fmt.Errorf("the task: %w", err)
	}
	cmd := exec.CommandContext(ctx, program, string(arg)) //nolint:gosec // a program that the comparison has built
	cmd.Env = append(os.Environ(), EnvStartedAt+"="+strconv.FormatInt(time.Now().UnixNano(), 10))
	return cmd, nil
}

// A Report is what a run cost the contender's process, from [RunMeter.StartMeasuring] to the end. Earlier work, such as
// loading the configuration, counts only in StartUp.
type Report struct {
	CPU     float64 // seconds, user and system
	Wall    float64 // seconds until the last message was handled
	StartUp float64 // seconds from the start of the process until the first message was handled
	Mallocs uint64
	Bytes   uint64 // allocated
	Peak    uint64 // bytes of memory that the process had at most
	Handled int
}

// Variants that a contender and its caller have to name alike.
const (
	OneReceive            = "one receive"
	HandWrittenCompletion = "hand-written completion"
	OrderByKey            = "order by key"
	OrderByPartition      = "order by partition"
	NoOrder               = "no order"
	KeysInMemory          = "keys in memory"
	Tenants               = "tenants"
)

// The variants of claimonce that choose a recovery.
const (
	AtLeastOnce = "AtLeastOnce"
	AtMostOnce  = "AtMostOnce"
	SameKey     = "SameKey"
	Lookup      = "Lookup"
	Void        = "Void"
)

// Operation names the work of every message.
const Operation = "refund"

// KeyAttribute is the message attribute, and the record header, that holds an operation's key.
const KeyAttribute = "Idempotency-Key"

// TenantAttribute is the record header that names the tenant, in a run that has tenants.
const TenantAttribute = "Tenant"

// A Refund is what each message asks for.
type Refund struct {
	Charge string `json:"charge"`
	Amount int    `json:"amount"`
}

// A Receipt is what a handler returns.
type Receipt struct {
	ID string `json:"id"`
}

// DecodeRefund reads a message's body as every contender has to.
func DecodeRefund(body []byte) (Refund, error) {
	var r Refund
	if err := json.Unmarshal(body, &r); err != nil {
		return r, fmt.Errorf("the body is no refund: %w", err)
	}
	return r, nil
}

// AWSConfig configures every contender's clients. All get claimonce's HTTP client, which keeps enough idle connections
// and, unlike the SDK's default, loses no responses from fast servers.
func (t Task) AWSConfig() aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: aws.String(t.Endpoint), HTTPClient: awsclient.NewBufferingHTTPClient(nil),
	}
}
