package root_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A securedCluster is a fake Kafka cluster with SASL and ACLs enabled. It starts with one dead letter and a user, ann,
// who has no permissions.
type securedCluster struct {
	*harness

	admin *kadm.Client
	flags string
}

func openSecuredCluster(h *harness) securedCluster {
	h.t.Helper()
	client, _ := openCluster(h, []kfake.Opt{
		kfake.SeedTopics(1, "refunds", "refunds.dead"), kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.Superuser("PLAIN", "root", "secret"), kfake.User("PLAIN", "ann", "secret"),
	}, kgo.SASL(plain.Auth{User: "root", Pass: "secret"}.AsMechanism()))
	h.produceDeadLetter(client, "order-1", deadletter.Exhausted)
	h.env["CLAIMONCE_KAFKA_PASSWORD"] = "secret"
	return securedCluster{h, kadm.NewClient(client), onKafka + "localhost:9092 --sasl-user ann"}
}

// grant allows ann to perform the given operations on the named topic and on the consumer group of the same name.
func (c securedCluster) grant(name string, operations ...kadm.ACLOperation) {
	c.t.Helper()
	acls := kadm.NewACLs().Topics(name).Groups(name).Operations(operations...)
	acls.Allow("User:ann").AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral)
	_, err := c.admin.CreateACLs(c.t.Context(), acls)
	basetest.Must(c.t, err)
}

func (c securedCluster) configureDeadLetters(name, value string) {
	c.t.Helper()
	_, err := c.admin.AlterTopicConfigs(c.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, "refunds.dead")
	basetest.Must(c.t, err)
}

func TestOnlyRedriveRequiresKafkaWritePermission(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		c := openSecuredCluster(h)
		wantTexts(t, h.exec("dead-letters "+c.flags, exitFailed), "grant this user READ on the topic refunds.dead")
		c.grant("refunds", kadm.OpDescribe)
		c.grant("refunds.dead", kadm.OpRead)
		c.grant("claimonce-redrive-refunds.dead", kadm.OpRead)
		h.wantText("dead-letters "+c.flags, "1 to redrive")
		wantTexts(t, h.exec("redrive --yes "+c.flags, exitFailed), "grant this user WRITE on the topic refunds")
		c.grant("refunds", kadm.OpWrite)
		h.wantText("redrive --yes "+c.flags, "redriven to refunds: 1")
	})
}

func TestDoctorChecksTheWorkersACLsOnlyOnRequest(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		c := openSecuredCluster(h)
		doctor := "doctor " + c.flags
		wantTexts(t, h.exec(doctor, exitFailed), "not authorized to describe the topic refunds")
		c.grant("refunds", kadm.OpDescribe, kadm.OpDescribeConfigs)
		c.grant("refunds.dead", kadm.OpDescribe, kadm.OpDescribeConfigs)
		h.wantText(doctor, "(--as-worker)", "(--group)")
		h.wantText(doctor+" --group shop", "not authorized to describe the group shop")

		doctor += " --as-worker"
		wantTexts(t, h.exec(doctor, exitFailed), "the worker cannot READ", "the worker cannot WRITE")
		c.grant("refunds", kadm.OpRead)
		c.grant("refunds.dead", kadm.OpWrite)
		h.wantText(doctor, "(--group)")
		wantTexts(t, h.exec(doctor+" --group shop", exitFailed), "READ on the group shop")
		c.grant("shop", kadm.OpRead)
		h.wantText(doctor+" --group shop", "the group shop has no offsets for the topic refunds")
	})
}

func TestDoctorReportsTopicSettingsItCouldNotRead(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		c := openSecuredCluster(h)
		c.grant("refunds", kadm.OpWrite)
		c.grant("refunds.dead", kadm.OpRead)
		notes, passed, _ := strings.Cut(h.exec("doctor "+c.flags, 0), "checks passed")
		wantTexts(t, notes, "topic refunds were not checked", "topic refunds.dead were not checked")
		if strings.Contains(passed, "the topic") {
			t.Errorf("got %s, want no topic among the passed checks", passed)
		}
		c.grant("refunds.dead", kadm.OpDescribeConfigs)
		c.configureDeadLetters("retention.ms", "60000")
		h.wantText("doctor "+c.flags, "keeps dead letters for only 1m0s")
		c.configureDeadLetters("cleanup.policy", "compact")
		wantTexts(t, h.exec("doctor "+c.flags, exitFailed), "the topic is compacted")
	})
}

func TestContradictoryLoginFlagsAreRejected(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for _, command := range []string{
			"send order-1 {}", "doctor --dead-letters d", "dead-letters --dead-letters d",
			"redrive --dead-letters d", "console --dead-letters d",
		} {
			command += " -o refund "
			for flags, want := range map[string]string{
				"--tls-cert ann.pem":                           "needs both",
				"--brokers ann:secret@localhost:1":             "cannot include a user or password",
				"--brokers SASL_SSL://localhost:1":             "with a scheme",
				"--tls-key ann.key":                            "needs both",
				"--tls-cert none --tls-key none":               "--tls-cert and --tls-key: open none",
				"--tls-ca none":                                "--tls-ca: open none",
				"--tls-ca main.go":                             "no PEM certificate",
				"--sasl-mechanism GSSAPI":                      "or AWS_MSK_IAM",
				"--sasl-mechanism PLAIN":                       "needs --sasl-user",
				"--sasl-mechanism AWS_MSK_IAM --sasl-user ann": "omit --sasl-user",
				"--sasl-user ann":                              "CLAIMONCE_KAFKA_PASSWORD",
			} {
				wantTexts(t, h.exec(command+"--brokers localhost:1 --topic t "+flags, exitUsage), want)
			}
			wantTexts(t, h.exec(command+"--queue refunds --tls-ca ca.pem", exitUsage), "are for Kafka")
		}
	})
}
