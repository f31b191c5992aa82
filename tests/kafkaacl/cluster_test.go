//go:build integration

package kafkaacl_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

const password = "restricted-secret" // as in tests/tools/kafka/node.sh

// A cluster is a Kafka cluster with fresh topics and three users. The operator authenticates with a client certificate,
// and the worker and the viewer use SCRAM. A cluster without TLS has one SASL user, who gets the ACLs of all three.
type cluster struct {
	t     *testing.T
	admin *kadm.Client

	topic, deadLetters, retries, group string
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	if !hasTLS() {
		t.Skip("requires the environment variables printed by tests/tools/kafka/kafka.sh up --tls")
	}
	return openCluster(t)
}

func hasTLS() bool { return os.Getenv("CLAIMONCE_KAFKA_TLS_DIR") != "" }

func addresses(variable string) []string { return strings.Split(os.Getenv(variable), ",") }

// openCluster creates topics with one unreplicated partition on each broker.
func openCluster(t *testing.T) *cluster {
	t.Helper()
	brokers := addresses("CLAIMONCE_KAFKA_BROKERS")
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(brokers...))
	basetest.Must(t, err)
	t.Cleanup(admin.Close)
	name := "refunds-" + rand.Text()[:8]
	c := &cluster{t, admin, name, name + ".dead", name + ".retry", name + "-workers"}
	c.addUser("worker")
	c.addUser("viewer")
	c.grantDocumentedACLs()

	// A broker applies changes in order, so once the topics are visible, the users and their ACLs are too.
	topics := []string{c.topic, c.deadLetters, c.retries}
	created, err := admin.CreateTopics(t.Context(), int32(len(brokers)), 1, nil, topics...)
	basetest.Must(t, err)
	basetest.Must(t, created.Error())
	c.await("the topics exist", func() bool {
		ends, err := admin.ListEndOffsets(t.Context(), topics...)
		return err == nil && ends.Error() == nil
	})
	c.await("groups have a coordinator", func() bool {
		return admin.FindGroupCoordinators(t.Context(), c.group).Ok()
	})
	return c
}

func (c *cluster) addUser(name string) {
	altered, err := c.admin.AlterUserSCRAMs(c.t.Context(), nil, []kadm.UpsertSCRAM{
		{User: name, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password},
	})
	basetest.Must(c.t, err)
	basetest.Must(c.t, altered.Error())
}

func (c *cluster) grantDocumentedACLs() {
	guide, err := os.ReadFile("../../docs/kafka.md")
	basetest.Must(c.t, err)
	_, table, _ := strings.Cut(string(guide), "| Resource | Worker | Viewer | Operator |\n|---|---|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	if table == "" {
		c.t.Fatal("the guide has no table of ACLs")
	}
	for row := range strings.Lines(table) {
		cells := strings.Split(row, "|")
		for i, user := range []string{"worker", "viewer", "CN=operator"} {
			for operation := range strings.FieldsSeq(strings.ReplaceAll(cells[2+i], ",", " ")) {
				c.grant(user, operation, strings.TrimSpace(cells[1]))
			}
		}
	}
}

func (c *cluster) grant(user, operation, resource string) {
	op, err := kmsg.ParseACLOperation(operation)
	basetest.Must(c.t, err)
	if !hasTLS() {
		user = "restricted"
	}
	acl := kadm.NewACLs().Allow("User:" + user).AllowHosts("*").Operations(op)
	switch resource {
	case "each topic":
		acl.Topics(c.topic)
	case "the dead-letter topic":
		acl.Topics(c.deadLetters)
	case "the retry topic":
		acl.Topics(c.retries)
	case "the worker's group":
		acl.Groups(c.group)
	case "the group `claimonce-redrive-<dead-letter topic>`":
		acl.Groups("claimonce-redrive-" + c.deadLetters)
	default:
		c.t.Fatalf("the guide lists an unknown resource %q", resource)
	}
	created, err := c.admin.CreateACLs(c.t.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral))
	basetest.Must(c.t, err)
	basetest.Must(c.t, created[0].Err)
}

func tlsFile(name string) string { return filepath.Join(os.Getenv("CLAIMONCE_KAFKA_TLS_DIR"), name) }

func (c *cluster) workerConfig() kafka.Config {
	return kafka.Config{
		Brokers: []string{os.Getenv("CLAIMONCE_KAFKA_SCRAM_BROKERS")},
		Group:   c.group, DeadLetter: c.deadLetters, Retry: c.retries, Options: c.loginOptions("worker"),
	}
}

func (c *cluster) loginOptions(user string) []kgo.Opt {
	ca, err := os.ReadFile(tlsFile("ca.pem"))
	basetest.Must(c.t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return []kgo.Opt{
		kgo.DialTLSConfig(&tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()),
	}
}

func loginFlags(user string) []string {
	if !hasTLS() {
		return []string{"--brokers", os.Getenv("CLAIMONCE_KAFKA_SASL_BROKERS"), "--sasl-user", "restricted"}
	}
	if user == "operator" {
		return []string{
			"--brokers", os.Getenv("CLAIMONCE_KAFKA_MTLS_BROKERS"), "--tls-ca", tlsFile("ca.pem"),
			"--tls-cert", tlsFile("operator.pem"), "--tls-key", tlsFile("operator.key"),
		}
	}
	return []string{
		"--brokers", os.Getenv("CLAIMONCE_KAFKA_SCRAM_BROKERS"), "--tls-ca", tlsFile("ca.pem"),
		"--sasl-mechanism", "SCRAM-SHA-512", "--sasl-user", user,
	}
}

func (c *cluster) awaitRecords(topic string, n int64) {
	c.t.Helper()
	c.await(topic+" has enough records", func() bool {
		ends, _ := c.admin.ListEndOffsets(c.t.Context(), topic)
		return ends[topic][0].Offset >= n
	})
}

func (c *cluster) await(what string, holds func() bool) {
	c.t.Helper()
	for end := time.Now().Add(2 * time.Minute); !holds(); <-time.After(100 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("timed out waiting until %s", what)
		}
	}
}
