package main

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/store"
)

func TestSEC03_OnlyKeyedFingerprintsLeaveTheStore(t *testing.T) {
	for _, secret := range [][]byte{nil, []byte("0123456789abcdef")} {
		dir := t.TempDir()
		onCall(t, func(t *testing.T, r *rig) {
			r.secret = secret
			r.leave("k", true, errReset)
			r.does("resolve k -o refund -t acme --skip-steps --reason paid --yes --audit-file "+
				filepath.Join(dir, "trail"), 0)
			r.does("export --result "+filepath.Join(dir, "all.jsonl"), 0)
			outputs := []string{r.does("inspect k -o refund -t acme", 0), r.does("list --state completed --json", 0)}
			for _, name := range []string{"trail", "all.jsonl"} {
				data, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil {
					t.Fatal(err)
				}
				outputs = append(outputs, string(data))
			}
			digest := r.wantState(keyOf("k"), store.StateCompleted).Fingerprint
			for _, out := range outputs {
				if got, want := strings.Contains(out, digest), secret != nil; got != want {
					t.Errorf("fingerprint shown: got %t, want %t in %s", got, want, out)
				}
			}
		})
	}
}

func TestSEC07_APasswordNeedsTLS(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const args = " -o refund --topic t --dead-letters d --sasl-user ann --brokers localhost,192.0.2.1:9092"
		for _, command := range []string{"doctor", "redrive"} {
			if out := r.does(command+args, exitUsage); !strings.Contains(out, "--tls") {
				t.Errorf("%s: got %q, want it to name --tls", command, out)
			}
		}
	})
	for broker, tls := range map[string]bool{
		"localhost:1": false, "127.0.0.1": false, "[::1]:1": false, "far:1": true,
	} {
		if err := (&worker.Kafka{Brokers: []string{broker}, User: "ann", TLS: tls}).Check("dead"); err != nil {
			t.Errorf("%s: got %v, want no error", broker, err)
		}
	}
}

func TestSEC07_ALocalBrokerCannotRedirectThePassword(t *testing.T) {
	client, err := (&worker.Kafka{Brokers: []string{"localhost"}, User: "ann", Password: "secret"}).Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	dial := client.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error))
	if _, err := dial(t.Context(), "tcp", "192.0.2.1:9092"); !errors.Is(err, worker.ErrNeedsTLS) {
		t.Errorf("got %v, want %v", err, worker.ErrNeedsTLS)
	}
}
