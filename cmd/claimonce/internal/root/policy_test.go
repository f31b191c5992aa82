package root_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/root"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

var resources = map[string]iamtest.TerraformResourceName{
	"claimonce": iamtest.Table, "trail": iamtest.Audit,
	"refunds": iamtest.Queue, "refunds-dlq": iamtest.DeadLetters,
}

// adminCommands lists the commands that need an administrator's permissions.
var adminCommands = []string{"claimonce table create"}

// The operator's IAM policy must allow exactly the AWS calls that the commands make. The test also fails if there is a
// command that it does not exercise.
func TestOperatorPolicyMatchesTheCallsOfAllCommands(t *testing.T) {
	trail := filepath.Join(t.TempDir(), "all.jsonl")
	withCLI(t, func(t *testing.T, h *harness) {
		s := &refundApp{
			harness: h, queue: iamtest.CreateQueuesLikeTerraform(t, sqs.NewFromConfig(h.aws()), "refunds"),
			runs: map[string]int{},
		}
		s.down = true
		s.send("order-1")
		s.send("order-declined")
		s.send("")
		s.work(time.Hour)
		s.down = false
		for _, id := range []string{"paid", "unpaid", "closed", "old"} {
			h.seed(id, true, errReset)
		}
		h.seed("ended", false, nil)

		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", 0)

		var calls []awstest.Call
		ran := adminCommands
		tree := root.NewCommandTree()
		does := func(line string, want int) {
			t.Helper()
			h.server.ResetCalls()
			h.exec(line, want)
			calls = append(calls, h.server.Calls()...)
			cmd, _, err := tree.Find(strings.Fields(line))
			if err != nil {
				t.Fatal(err)
			}
			ran = append(ran, cmd.CommandPath())
		}
		const of = " -o refund -t acme --reason looked --yes"
		does("table check", 0)
		does("table activate --reason down --yes", 0)
		does("list", 0)
		does("list --state unknown", 0)
		does("inspect 4:acme6:refundpaid", 0)
		does("resolve paid --step charge --provider-id re_91"+of, 0)
		does("resolve paid --skip-steps"+of, 0)
		does("allow-retry unpaid"+of, 0)
		does("terminate --verified closed"+of, 0)
		does("allow-retry old"+of, 0)
		does("terminate --queued queued"+of, 0)
		asOf := listTime()
		does("allow-retry --keys "+h.linesFile("owed.txt", "closed")+" --state terminated --as-of "+asOf+of, 0)
		does("doctor -o refund --queue refunds --sample", 0)
		h.visit = func(b consoletest.BrowserPage) {
			previewRedrive(b).Submit("Redrive the first one, then ask again", "reason=ok")
		}
		does("console --decide -o refund -t acme --queue refunds", 0)
		does("dead-letters --dead-letters refunds-dlq -o refund -t acme --queue refunds", 0)
		does("redrive -o refund -t acme --queue refunds --reason open --yes", exitRejected)
		does("discard order-declined -o refund -t acme --queue refunds --yes", 0)
		does("send --queue refunds order-2 1", 0)
		does("decisions", 0)
		h.input = "reference,id\n"
		does("compare -o refund -", exitRejected) // The scan works, but the statement has no period.
		h.input = "ended\nrestored\n"
		does("import -"+of, 0)
		does("erase ended"+of, 0)
		time.Sleep(30 * 24 * time.Hour)
		does("export --result --remove "+trail, 0)
		h.seed("late", false, nil)
		time.Sleep(30 * 24 * time.Hour)
		does("purge --yes", 0)
		_, brokers := openTopics(h, "refunds")
		does("start-group --topic refunds --group shop --at end --yes --brokers "+brokers, 0)

		for _, path := range leafCommands(tree) {
			if !slices.Contains(ran, path) {
				t.Errorf("%s was not run, so its calls may be missing from the policy", path)
			}
		}
		iamtest.WantExactPolicy(t, "operator", calls, resources, *rewrite)
	})
}

// leafCommands returns the paths of all leaf commands under cmd.
func leafCommands(cmd *cobra.Command) (paths []string) {
	if !cmd.HasSubCommands() {
		return []string{cmd.CommandPath()}
	}
	for _, sub := range cmd.Commands() {
		paths = append(paths, leafCommands(sub)...)
	}
	return paths
}

// doctor must report no problems for queues that are configured like those in the Terraform module.
func TestDoctorAcceptsQueuesFromTheTerraformModule(t *testing.T) {
	for _, name := range []string{"refunds", "refunds.fifo"} {
		withCLI(t, func(t *testing.T, h *harness) {
			iamtest.CreateQueuesLikeTerraform(t, sqs.NewFromConfig(h.aws()), name)
			if out := h.exec("doctor --json -o refund --queue "+name, 0); out != "" {
				t.Errorf("%s: got %s", name, out)
			}
		})
	}
}
