package root_test

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"testing"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
)

// fakeLambda serves the only two Lambda API calls that the Terraform module allows an operator to make. It returns the
// event source mappings on the second page to exercise pagination.
func fakeLambda(timeout int, mappings string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /2015-03-31/functions/refunds/configuration", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"Timeout":%d}`, timeout)
	})
	mux.HandleFunc("GET /2015-03-31/event-source-mappings", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("Marker") == "" || r.FormValue("FunctionName") != "refunds" {
			fmt.Fprint(w, `{"NextMarker":"2"}`)
			return
		}
		fmt.Fprintf(w, `{"EventSourceMappings":[%s]}`, mappings)
	})
	return mux
}

func TestDoctorReportsEachLambdaMisconfiguration(t *testing.T) {
	const (
		ours  = `{"EventSourceArn":"ARN","FunctionResponseTypes":["ReportBatchItemFailures"]`
		other = `{"EventSourceArn":"arn:aws:sqs:eu-west-1:000000000000:payouts"`
	)
	for name, c := range map[string]struct {
		timeout                          int
		hidden, mappings, function, want string
		wrong                            bool
	}{
		"Terraform defaults":   {},
		"a long timeout":       {timeout: 900, hidden: "5400"},
		"minimum timeout":      {timeout: 10, want: "timeout is only 10s"},
		"timeout too short":    {timeout: 9, want: "leaves no time to record outcomes", wrong: true},
		"visibility too short": {hidden: "29", want: "set VisibilityTimeout to 180 s", wrong: true},
		"marginal visibility":  {hidden: "30", want: "set VisibilityTimeout to 180 s"},
		"batching window":      {mappings: ours + `,"MaximumBatchingWindowInSeconds":5}`, want: "to 185 s"},
		"no partial responses": {mappings: `{"EventSourceArn":"ARN"}`, want: "lacks ReportBatchItemFailures"},
		"mapping disabled":     {mappings: ours + `,"State":"Disabled"}`, want: "enable the mapping", wrong: true},
		"no mapping":           {mappings: other + `,"State":"Disabled"}`, want: "no event source", wrong: true},
		"a second queue":       {mappings: ours + "}," + other + "}", want: "also gets events from", wrong: true},
		"no function":          {function: "refnuds", want: "check its name and region", wrong: true},
		"an encrypted filter": {
			mappings: ours + `,"UUID":"m-1","KMSKeyArn":"key"}`, want: "get-event-source-mapping --uuid m-1",
		},
		"a filter": {
			mappings: ours + `,"FilterCriteria":{"Filters":[{"Pattern":"{}"}]}}`, want: "has a filter",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCLI(t, func(t *testing.T, h *harness) {
				w := newSQSEnv(h)
				w.queue["VisibilityTimeout"] = cmp.Or(c.hidden, "180")
				queue, err := sqsconfig.GetAttributes(t.Context(), awssqs.NewFromConfig(h.aws()), w.open())
				if err != nil {
					t.Fatal(err)
				}
				mappings := strings.ReplaceAll(cmp.Or(c.mappings, ours+"}"), "ARN", queue["QueueArn"])
				h.lambda = fakeLambda(cmp.Or(c.timeout, 30), mappings)
				function := cmp.Or(c.function, "refunds")
				code, out, _ := h.run("doctor --json -o refund --queue refunds --function " + function)
				findings := strings.Count(out, "\n")
				if findings != min(len(c.want), 1) || !strings.Contains(out, c.want) || (code != 0) != c.wrong {
					t.Errorf("got exit %d and %s, want only %q, wrong=%t", code, out, c.want, c.wrong)
				}
			})
		})
	}
}

func TestDoctorFunctionFlagRequiresQueue(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		out := h.exec("doctor -o refund --brokers b:1 --topic t --dead-letters d --function refunds", exitUsage)
		if !strings.Contains(out, "--function needs --queue") {
			t.Errorf("got %s, want advice to set --queue", out)
		}
	})
}
