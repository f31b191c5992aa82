package iamtest

import (
	"encoding/json"
	"io/fs"
	"maps"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// terraformModulePath searches upward from the calling test's directory, because the callers are at different depths.
func terraformModulePath() string {
	const maxDepth = 4
	path := "ops/deploy/terraform"
	for range maxDepth {
		path = "../" + path
		if _, err := os.Stat(path); err == nil {
			break
		}
	}
	return path
}

// ReadTerraformJSON decodes one of the JSON files from which the Terraform module reads its settings.
func ReadTerraformJSON(t *testing.T, file string, into any) {
	t.Helper()
	data, err := fs.ReadFile(os.DirFS(terraformModulePath()), file)
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// CreateQueuesLikeTerraform creates a queue and its dead-letter queue with the same naming and settings as the
// Terraform module. It returns the URL of the main queue.
func CreateQueuesLikeTerraform(t *testing.T, client *sqs.Client, name string) string {
	t.Helper()
	var s struct {
		Queue           map[string]int    `json:"queue"`
		DeadLetters     map[string]int    `json:"dead_letters"`
		FIFO            map[string]string `json:"fifo"`
		MaxReceiveCount int               `json:"maxReceiveCount"`
	}
	ReadTerraformJSON(t, "queues.json", &s)
	plain, fifo := strings.CutSuffix(name, ".fifo")
	dead := plain + "-dlq"
	more := map[string]string{}
	if fifo {
		dead += ".fifo"
		more["FifoQueue"] = "true"
		maps.Copy(more, s.FIFO)
	}
	out, err := client.GetQueueAttributes(t.Context(), &sqs.GetQueueAttributesInput{
		QueueUrl:       makeQueue(t, client, dead, s.DeadLetters, more),
		AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	if err != nil {
		t.Fatal(err)
	}
	policy, err := json.Marshal(map[string]any{
		"deadLetterTargetArn": out.Attributes["QueueArn"], "maxReceiveCount": s.MaxReceiveCount,
	})
	if err != nil {
		t.Fatal(err)
	}
	more["RedrivePolicy"] = string(policy)
	return *makeQueue(t, client, name, s.Queue, more)
}

func makeQueue(t *testing.T, client *sqs.Client, name string, settings map[string]int, more map[string]string) *string {
	t.Helper()
	attributes := maps.Clone(more)
	for setting, n := range settings {
		attributes[setting] = strconv.Itoa(n)
	}
	out, err := client.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	if err != nil {
		t.Fatal(err)
	}
	return out.QueueUrl
}
