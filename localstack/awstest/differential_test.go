//go:build integration

package awstest_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// The differential tests make the same random calls to awstest and to a third-party emulator, and compare the
// responses. When they differ, the AWS documentation is the authority: either fix awstest, or list the difference and
// its reason in knownSQS or knownDynamo.

// knownDiffs maps each kind of response in which a server is known to differ from AWS to the reason. To keep the list
// accurate, the test fails if a listed difference is never observed, unless the reason begins with "sometimes". If the
// reason begins with "left out", the test skips those calls, because they would make the server's state diverge.
type knownDiffs map[string]string

func (k knownDiffs) leavesOut(kind string) bool { return strings.HasPrefix(k[kind], "left out") }

// endpointOf reads a server's URL from an environment variable and identifies the emulator from its response to a plain
// GET. For example, moto reveals its HTTP library in the Server header.
func endpointOf(t *testing.T, variable string) (url, name string) {
	t.Helper()
	url = os.Getenv(variable)
	if url == "" {
		t.Fatalf("set %s to the URL of a server, for example http://127.0.0.1:4566", variable)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatalf("cannot reach the server at %s: %v", variable, err)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	switch {
	case strings.HasPrefix(resp.Header.Get("Server"), "Werkzeug"):
		return url, "moto"
	case strings.HasPrefix(string(body), "healthy: dynamodb"):
		return url, "dynalite"
	case strings.Contains(string(body), "awstest"):
		return url, "awstest"
	default:
		return url, "ministack"
	}
}

func configAt(url string) aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &url, RetryMaxAttempts: 1,
	}
}

// differ compares the responses of awstest with those of the other server.
type differ struct {
	*testing.T
	*rand.Rand

	other   string
	known   knownDiffs
	met     map[string]bool
	history []string
}

func newDiffer(t *testing.T, other string, known knownDiffs) *differ {
	t.Helper()
	n := 1 + basetest.FirstSeed(t)
	t.Logf("comparing awstest with %s", other)
	return &differ{T: t, Rand: rand.New(rand.NewPCG(n, 0)), other: other, known: known, met: map[string]bool{}}
}

// compare stops the test at the first unexpected difference, because later ones would only be consequences of it.
func (p *differ) compare(kind, call, ours, theirs string) {
	p.Helper()
	p.history = append(p.history, call+" → "+ours)
	switch {
	case ours == theirs:
	case p.known[kind] != "":
		p.met[kind] = true
	default:
		p.Fatalf("%s: %s\n  awstest: %s\n%9s: %s\npreceding calls:\n  %s", kind, call, ours, p.other, theirs,
			strings.Join(p.history[max(0, len(p.history)-12):len(p.history)-1], "\n  "))
	}
}

// finish fails the test if a listed difference no longer occurs.
func (p *differ) finish() {
	p.Helper()
	if os.Getenv("CLAIMONCE_SEED") != "" {
		return // A different seed may not trigger every known difference.
	}
	for kind, reason := range p.known {
		if !p.met[kind] && !strings.HasPrefix(reason, "sometimes ") && !p.known.leavesOut(kind) {
			p.Errorf("%s always matched awstest for %s, but a known difference is listed: %s", p.other, kind, reason)
		}
	}
}

func choose[X any](p *differ, list []X) X { return list[p.IntN(len(list))] }

// resultCode formats err as its error code without the service prefix or "Exception" suffix, or as "ok" if err is nil.
func resultCode(err error) string {
	if err == nil {
		return "ok"
	}
	e, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return "not an API error: " + err.Error()
	}
	code := strings.TrimPrefix(e.ErrorCode(), "AWS.SimpleQueueService.")
	return "error " + strings.TrimSuffix(code, "Exception")
}

func sorted(list []string) string {
	slices.Sort(list)
	return fmt.Sprint(list)
}

// knownSQS returns a server's known deviations from the SQS API reference. The queue argument is "standard" or "fifo".
// For message attributes, see
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html. For errors, see
// each operation's page under https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/.
func knownSQS(server, queue string) knownDiffs {
	both := knownDiffs{
		"invalid-eleven-attributes": "accepts more than ten attributes",
		"invalid-empty-attribute":   "accepts attributes without a value",
		"invalid-no-number":         "accepts a non-numeric Number attribute",
	}
	if queue == "fifo" {
		both["extend-released"] = "hides a message that is not in flight instead of returning MessageNotInflight"
		// The AWS page using-messagegroupid-property.html can be read as supporting this behavior, but responses
		// recorded from real SQS match awstest.
		both["release-of-several"] = "left out: does not redeliver a group's first message after a nack " +
			"while others in the group are in flight"
	}
	switch server {
	case "ministack":
		maps.Copy(both, knownDiffs{
			"invalid-type-of-attribute": "accepts any attribute type",
			"delete-again":              "rejects a repeated delete, which SQS accepts",
		})
		if queue == "standard" {
			both["invalid-long-delay"] = "accepts delays above 900 seconds"
		}
		return both
	case "moto":
		maps.Copy(both, knownDiffs{
			"invalid-empty-body":        "accepts empty bodies",
			"invalid-control-character": "accepts characters that XML forbids",
		})
		if queue == "fifo" {
			both["send-duplicate"] = "left out: delivers duplicates sent to other groups, and gives each a new ID"
		}
		return both
	default:
		return nil
	}
}

// knownDynamo returns a server's known deviations from DynamoDB. For conditions, see
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/Expressions.OperatorsAndFunctions.html.
// That page defines size as a string's length, without specifying bytes or characters; awstest counts bytes. For
// updates, see Expressions.UpdateExpressions.html and API_UpdateItem.html.
func knownDynamo(server string) knownDiffs {
	const (
		absent     = "left out: treats two missing attributes as equal, but they should never compare equal"
		characters = "left out: counts characters instead of bytes"
		noItem     = "does not return the item when a condition fails"
		rounds     = "left out: rounds sums of more than 38 digits, which DynamoDB rejects"
		taking     = "sometimes creates a missing item on REMOVE or DELETE"
		whole      = "sometimes returns whole lists and maps instead of only the updated parts"
	)
	switch server {
	case "ministack":
		return knownDiffs{
			"s = n":                   absent,
			"size(s) > :one":          characters,
			"38-digits":               "left out: rounds sums to 28 digits",
			"update-path":             "ignores invalid document paths, which DynamoDB rejects",
			"update-path-stored":      "stores the result of an update with an invalid document path",
			"update-path-UPDATED_NEW": whole,
			"update-path-UPDATED_OLD": whole,
			"update-take-ALL_NEW":     taking,
			"update-take-stored":      taking,
			"update-take":             "sometimes ignores invalid document paths, which DynamoDB rejects",
			"update-take-UPDATED_NEW": whole,
			"update-take-UPDATED_OLD": whole,
		}
	case "moto":
		return knownDiffs{
			"s = n":                   absent,
			"size(s) > :one":          "left out: returns status 500 if the attribute is missing",
			"size(l) > :one":          "left out: returns status 500 if the attribute is missing",
			"38-digits":               rounds,
			"update-UPDATED_NEW":      "also returns the key attributes",
			"update-UPDATED_OLD":      "omits attributes changed by ADD and DELETE",
			"update-path-UPDATED_NEW": whole,
			"update-path-UPDATED_OLD": whole,
			"update-path":             "sometimes ignores invalid document paths, which DynamoDB rejects",
			"update-path-stored":      "sometimes stores the result of an update with an invalid document path",
			"update-take":             "sometimes rejects a REMOVE of a nested path if the item does not exist",
			"update-take-ALL_NEW":     taking,
			"update-take-stored":      taking,
			"update-take-UPDATED_NEW": whole,
			"update-take-UPDATED_OLD": whole,
		}
	case "dynalite":
		return knownDiffs{
			"s = n":                    absent,
			"size(s) > :one":           characters,
			"l = :list":                "left out: never treats two lists as equal",
			"attribute_type(s, :type)": "left out: treats an empty string as having no type",
			"transact":                 "left out: does not support transactions",
			"38-digits":                rounds,
			"put-rejection":            noItem,
			"delete-rejection":         noItem,
			"update-rejection":         noItem,
			"update-path-rejection":    noItem,
			"update-take":              "rejects a REMOVE of a nested path if the item does not exist",
			"update-take-ALL_NEW":      taking,
			"update-take-stored":       taking,
			"update-take-rejection":    noItem,
		}
	default:
		return nil
	}
}
