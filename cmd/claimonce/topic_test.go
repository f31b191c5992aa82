package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
)

// The latest records of a topic are looked at as a queue's messages are, and no group is told.
func TestDoctorSamplesATopic(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		client, brokers := openTopics(r, "refunds", "refunds.dead")
		line := "doctor --json -o refund --topic refunds --dead-letters refunds.dead --sample --brokers " + brokers
		if got := findings(t, r.does(line, 0)); len(got) != 1 || !strings.Contains(got[0].What, "refunds is empty") {
			t.Errorf("an empty topic: got %+v", got)
		}
		send := func(n int, headers ...string) {
			t.Helper()
			for range n {
				record := &kgo.Record{Topic: "refunds", Value: []byte("1")}
				for i := 0; i < len(headers); i += 2 {
					record.Headers = append(record.Headers,
						kgo.RecordHeader{Key: headers[i], Value: []byte(headers[i+1])})
				}
				if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
		}
		const key, uuid = queue.DefaultKeyAttribute, "0b7e3c2a-5c0f-4c8e-9a50-2f6f0a7f1c11"
		send(30) // long ago
		send(10, key, uuid, "order_id", uuid, queue.DefaultCreatedAtAttribute, "2000-01-01T00:00:00Z")
		if out := r.does(line, 0); out != "" {
			t.Errorf("good records: got %s", out)
		}
		send(1)
		send(1, key, uuid, "message_id", uuid, queue.DefaultCreatedAtAttribute, "2000-01-01T00:00:00Z")
		code, out, _ := r.run(line + " --key-attribute " + key)
		got := findings(t, out)
		if code != exitFailed || len(got) != 2 || !strings.HasPrefix(got[0].What,
			"1 of 10 messages have a key that is the same as the attribute message_id") ||
			!strings.HasPrefix(got[1].What, "1 of 10 messages would be refused: idempotency_key_missing") {
			t.Errorf("exit %d, got %+v, want the two that are wrong", code, got)
		}
		groups, err := kadm.NewClient(client).ListGroups(t.Context())
		if err != nil || len(groups) != 0 {
			t.Errorf("there are the groups %v, %v, want none", groups, err)
		}
	})
}
