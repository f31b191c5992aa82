package main

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func encode(t *testing.T, order *Order) []byte {
	t.Helper()
	body, err := proto.Marshal(order)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

// Protobuf merges concatenated messages when decoding, which lets this test control the order of fields and map entries
// on the wire.
func TestRetryIsRecognizedByDecodedValues(t *testing.T) {
	t.Parallel()
	head := encode(t, &Order{Id: "order-17", Address: "1 Main St"})
	tea := encode(t, &Order{Quantities: map[string]int32{"tea": 2}})
	moreTea := encode(t, &Order{Quantities: map[string]int32{"tea": 3}})
	cups := encode(t, &Order{Quantities: map[string]int32{"cups": 6}})
	elsewhere := encode(t, &Order{Address: "2 Side St"})
	newField := protowire.AppendVarint(protowire.AppendTag(nil, 9, protowire.VarintType), 1)

	for name, c := range map[string]struct {
		second       []byte
		compareBytes bool
		deadFor      string
	}{
		"reordered map entries":     {second: slices.Concat(head, cups, tea)},
		"reordered fields":          {second: slices.Concat(tea, cups, head)},
		"field from a newer schema": {second: slices.Concat(head, tea, cups, newField)},
		"different quantity":        {second: slices.Concat(head, moreTea, cups), deadFor: deadletter.KeyReuse},
		"different address": {
			second: slices.Concat(head, tea, cups, elsewhere), deadFor: deadletter.KeyReuse,
		},
		"invalid Protobuf": {second: []byte{0xff}, deadFor: deadletter.MalformedBody},
		"missing ID":       {second: tea, deadFor: deadletter.MissingKey},
		"genuine retry without FingerprintInput": {
			second: slices.Concat(head, cups, tea), compareBytes: true, deadFor: deadletter.KeyReuse,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, w := config(nil), consumertest.New(t)
			if c.compareBytes {
				cfg.FingerprintInput = nil
			}
			w.Run(cfg, consumertest.Message("", slices.Concat(head, tea, cups)), consumertest.Message("", c.second))
			first, second := w.Outcomes[0], w.Outcomes[1]
			if first.Runs != 1 || second.Runs != 0 || second.Reason != c.deadFor {
				t.Errorf("got %+v and %+v, want one run, then a duplicate with reason %q", first, second, c.deadFor)
			}
		})
	}
}

func TestFortyRetriesShipOnce(t *testing.T) {
	t.Parallel()
	order := &Order{Id: "order-17", Quantities: map[string]int32{"tea": 2, "cups": 6, "pot": 1, "spoons": 6}}
	cfg, w, runs := config(nil), consumertest.New(t), 0
	for range 40 {
		if end := w.Run(cfg, consumertest.Message("", encode(t, order))); end != consumertest.Completed {
			t.Fatalf("got %s, want each retry completed", end)
		}
		runs += w.Outcomes[0].Runs
	}
	if runs != 1 {
		t.Errorf("got %d shipments, want 1", runs)
	}
}
