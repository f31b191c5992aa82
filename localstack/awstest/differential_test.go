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

// The same random calls go to awstest and to a third-party server, and each response of one is compared with the
// other's. Where they differ AWS's documentation decides: awstest is changed, or the difference is listed with its
// reason.

// known are kinds of responses in which a server is known to differ from AWS, with the reason. A kind of which no
// difference is met is reported, so that the list stays true; a reason that begins with "sometimes" may not show. With
// one that begins with "left out" such calls are not made, since the server would go its own way after them.
type known map[string]string

func (k known) leavesOut(kind string) bool { return strings.HasPrefix(k[kind], "left out") }

// endpointOf reads where a server is, and tells which it is by its response to any request:
// moto names its HTTP library.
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
		t.Fatalf("nothing responds at %s: %v", variable, err)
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

// pair compares the responses of awstest with those of the other server.
type pair struct {
	*testing.T
	*rand.Rand

	other   string
	known   known
	met     map[string]bool
	history []string
}

func newPair(t *testing.T, other string, known known) *pair {
	t.Helper()
	n := 1 + basetest.FirstSeed(t)
	t.Logf("against %s", other)
	return &pair{T: t, Rand: rand.New(rand.NewPCG(n, 0)), other: other, known: known, met: map[string]bool{}}
}

// compare ends the test at an unknown difference: what follows would only follow from it.
func (p *pair) compare(kind, call, ours, theirs string) {
	p.Helper()
	p.history = append(p.history, call+" → "+ours)
	switch {
	case ours == theirs:
	case p.known[kind] != "":
		p.met[kind] = true
	default:
		p.Fatalf("%s: %s\n  awstest: %s\n%9s: %s\nbefore it:\n  %s", kind, call, ours, p.other, theirs,
			strings.Join(p.history[max(0, len(p.history)-12):len(p.history)-1], "\n  "))
	}
}

// finish reports known differences that are none any more.
func (p *pair) finish() {
	p.Helper()
	if os.Getenv("CLAIMONCE_SEED") != "" {
		return // other sequences may not meet them all
	}
	for kind, reason := range p.known {
		if !p.met[kind] && !strings.HasPrefix(reason, "sometimes ") && !p.known.leavesOut(kind) {
			p.Errorf("%s responded to %s as awstest does throughout, although it is listed: %s", p.other, kind, reason)
		}
	}
}

func choose[X any](p *pair, list []X) X { return list[p.IntN(len(list))] }

// rejected is an error as its bare code, or that the call succeeded.
func rejected(err error) string {
	if err == nil {
		return "ok"
	}
	e, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return "no API error: " + err.Error()
	}
	code := strings.TrimPrefix(e.ErrorCode(), "AWS.SimpleQueueService.")
	return "error " + strings.TrimSuffix(code, "Exception")
}

func sorted(list []string) string {
	slices.Sort(list)
	return fmt.Sprint(list)
}

// knownSQS lists where servers are known to differ from the SQS API reference; queue is standard or fifo.
// For attributes see
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html, for errors the
// page of each call under https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/.
func knownSQS(server, queue string) known {
	both := known{
		"invalid-eleven-attributes": "it takes more than ten attributes",
		"invalid-empty-attribute":   "it takes attributes without a value",
		"invalid-no-number":         "it takes a Number that is none",
	}
	if queue == "fifo" {
		both["extend-released"] = "it hides a message that is not in flight, for which SQS documents MessageNotInflight"
		// The page using-messagegroupid-property.html can be read so; responses recorded of SQS are those of awstest.
		both["release-of-several"] = "left out: a first message that is nacked waits for those of its group " +
			"that are in flight"
	}
	switch server {
	case "ministack":
		maps.Copy(both, known{
			"invalid-type-of-attribute": "it takes any type of attribute",
			"delete-again":              "it rejects a second delete, which SQS lets pass",
		})
		if queue == "standard" {
			both["invalid-long-delay"] = "it takes delays above 900 seconds"
		}
		return both
	case "moto":
		maps.Copy(both, known{
			"invalid-empty-body":        "it takes empty bodies",
			"invalid-control-character": "it takes characters that XML forbids",
		})
		if queue == "fifo" {
			both["send-duplicate"] = "left out: it delivers duplicates in other groups, and gives each an id of its own"
		}
		return both
	default:
		return nil
	}
}

// knownDynamo lists where servers are known to differ from DynamoDB; see
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/Expressions.OperatorsAndFunctions.html for
// conditions, and Expressions.UpdateExpressions.html and API_UpdateItem.html for updates. That page says of size that
// it is a string's length, and not whether in bytes, as awstest counts, or in characters.
func knownDynamo(server string) known {
	const (
		absent     = "left out: it takes two absent attributes for equal; an absent one equals nothing"
		characters = "left out: it counts characters"
		noItem     = "a failed condition never comes with the item"
		rounds     = "left out: it rounds sums of more than 38 digits, which DynamoDB rejects"
		taking     = "sometimes a REMOVE or DELETE makes an item that is not there"
		whole      = "sometimes it shows whole lists and maps, not the parts that were updated"
	)
	switch server {
	case "ministack":
		return known{
			"s = n":                   absent,
			"size(s) > :one":          characters,
			"38-digits":               "left out: it rounds sums to 28 digits",
			"update-path":             "it passes over paths that lead nowhere, which DynamoDB rejects",
			"update-path-stored":      "as above",
			"update-path-UPDATED_NEW": whole,
			"update-path-UPDATED_OLD": whole,
			"update-take-ALL_NEW":     taking,
			"update-take-stored":      taking,
			"update-take":             "sometimes it passes over paths that lead nowhere, which DynamoDB rejects",
			"update-take-UPDATED_NEW": whole,
			"update-take-UPDATED_OLD": whole,
		}
	case "moto":
		return known{
			"s = n":                   absent,
			"size(s) > :one":          "left out: status 500 where the attribute is absent",
			"size(l) > :one":          "left out: status 500 where the attribute is absent",
			"38-digits":               rounds,
			"update-UPDATED_NEW":      "it shows the key too",
			"update-UPDATED_OLD":      "it does not show what ADD and DELETE changed",
			"update-path-UPDATED_NEW": whole,
			"update-path-UPDATED_OLD": whole,
			"update-path":             "sometimes it passes over paths that lead nowhere, which DynamoDB rejects",
			"update-path-stored":      "sometimes as above",
			"update-take":             "sometimes it rejects a REMOVE of a path from an item that is not there",
			"update-take-ALL_NEW":     taking,
			"update-take-stored":      taking,
			"update-take-UPDATED_NEW": whole,
			"update-take-UPDATED_OLD": whole,
		}
	case "dynalite":
		return known{
			"s = n":                    absent,
			"size(s) > :one":           characters,
			"l = :list":                "left out: no list equals another",
			"attribute_type(s, :type)": "left out: an empty string has no type",
			"transact":                 "left out: it has no transactions",
			"38-digits":                rounds,
			"put-rejection":            noItem,
			"delete-rejection":         noItem,
			"update-rejection":         noItem,
			"update-path-rejection":    noItem,
			"update-take":              "it rejects a REMOVE of a path from an item that is not there",
			"update-take-ALL_NEW":      taking,
			"update-take-stored":       taking,
			"update-take-rejection":    noItem,
		}
	default:
		return nil
	}
}
