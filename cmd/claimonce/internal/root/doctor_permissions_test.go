package root_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/doctor"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// findings parses the output of doctor --json.
func findings(t *testing.T, out string) (all []doctor.Finding) {
	t.Helper()
	for line := range strings.Lines(out) {
		var f doctor.Finding
		if err := json.Unmarshal([]byte(line), &f); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		all = append(all, f)
	}
	return all
}

// Each case denies one permission and expects exactly one finding, which is an error if every worker needs that
// permission.
func TestDoctorFindsEachMissingPermission(t *testing.T) {
	const asWorker = "--as-worker"
	for _, c := range []struct {
		call, flags, queue string
		permission         string
		wrong              bool
	}{
		{call: "GetItem", permission: "dynamodb:GetItem", wrong: true},
		{call: "GetItem", flags: "--sample", permission: "dynamodb:GetItem", wrong: true},
		{call: "PutItem", permission: "dynamodb:PutItem", wrong: true},
		{call: "Query", permission: "dynamodb:Query"},
		{call: "Scan", permission: "dynamodb:Scan"},
		{call: "DescribeTable", permission: "dynamodb:DescribeTable"},
		{call: "DescribeTimeToLive", permission: "dynamodb:DescribeTimeToLive"},
		{call: "ReceiveMessage", permission: "sqs:ReceiveMessage", wrong: true},
		{call: "ReceiveMessage", flags: "--sample", permission: "sqs:ReceiveMessage", wrong: true},
		{call: "ChangeMessageVisibility", permission: "sqs:ChangeMessageVisibility", wrong: true},
		{call: "DeleteMessage", flags: asWorker, permission: "sqs:DeleteMessage", wrong: true},
		{call: "SendMessage", flags: asWorker, permission: "sqs:SendMessage"},
		{call: "GetQueueAttributes", queue: "refunds-dlq", permission: "sqs:GetQueueAttributes"},
	} {
		t.Run(strings.TrimSpace(c.call+" "+c.flags), func(t *testing.T) {
			withCLI(t, func(t *testing.T, h *harness) {
				w := newSQSEnv(h)
				w.open()
				w.send("Idempotency-Key", "order-1", "Operation-Created-At", "2000-01-01T00:00:00Z")
				denied := awstest.FailBefore(c.call, 400, "AccessDeniedException")
				denied.Match = func(call awstest.Call) bool { return strings.Contains(string(call.Body), c.queue) }
				h.server.Inject(denied)
				code, out, errs := h.run("doctor --json -o refund --queue refunds " + c.flags)
				got := findings(t, out)
				if len(got) != 1 || got[0].IsError != c.wrong || !strings.Contains(got[0].Problem, c.permission+" ") ||
					got[0].Fix == "" || (code != 0) != c.wrong {
					t.Errorf("exit %d, found %+v %s; want only %s, IsError=%v", code, got, errs, c.permission, c.wrong)
				}
			})
		})
	}
}

// The permission checks must not modify the queues or the table.
func TestDoctorChangesNothing(t *testing.T) {
	for _, suffix := range []string{"", ".fifo"} {
		withCLI(t, func(t *testing.T, h *harness) {
			w := newSQSEnv(h)
			w.suffix = suffix
			if suffix != "" {
				w.queue["FifoQueue"], w.dead["FifoQueue"] = "true", "true"
			}
			w.open()
			h.seed("order-1", false, nil)
			if suffix == "" {
				w.send("Idempotency-Key", "order-1")
			}
			before := h.snapshot("refunds"+suffix, "refunds-dlq"+suffix)
			h.exec("doctor --as-worker -o refund --queue refunds"+suffix, 0)
			if after := h.snapshot("refunds"+suffix, "refunds-dlq"+suffix); after != before {
				t.Errorf("%s: got\n%s\nwant\n%s", suffix, after, before)
			}
		})
	}
}

// snapshot returns the contents of the table and the given queues as JSON, for before-and-after comparisons.
func (h *harness) snapshot(queues ...string) string {
	h.t.Helper()
	all := []any{h.server.Items("claimonce")}
	for _, name := range queues {
		all = append(all, h.server.Messages(name))
	}
	text, err := json.MarshalIndent(all, "", " ")
	if err != nil {
		h.t.Fatal(err)
	}
	return string(text)
}
