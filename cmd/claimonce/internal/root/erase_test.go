package root_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	erika      = "Mustermann"
	eraseErika = "erase --label seller=" + erika + " --reason ticket~4711"
)

func (h *harness) sendingClient(sendErr error, storage *dedupe.ResultStorage) *dedupe.Client {
	send := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return sendErr })
	return h.dedupeClient(dedupe.Config{Sender: send, Results: storage, MaxAttempts: 5})
}

func mailTo(seller string) dedupe.OutboxMessage {
	return dedupe.OutboxMessage{
		To: "mail", Operation: "notify", Key: "m1", Group: seller, Body: []byte("Dear " + seller),
		Attributes: map[string]string{"Name": seller},
	}
}

// paySeller runs a payout that names the seller in its labels, errors, result and outbox message.
func (h *harness) paySeller(client *dedupe.Client, id, seller string, bank error) (dedupe.Reply[string], error) {
	return dedupe.Do(h.t.Context(), client, keyOf(id), []byte(`"`+seller+`"`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "tr_1", bank })
			if err != nil {
				return "", err
			}
			return "paid " + seller, outbox.Send(ctx, op, mailTo(seller))
		}, dedupe.Labels(map[string]string{"seller": seller}))
}

// withDecodedBase64 appends the decoded form of everything in text that may be base64, as stored bodies are.
func withDecodedBase64(text string) string {
	all := []byte(text)
	for _, word := range regexp.MustCompile(`[A-Za-z0-9+/]+`).FindAllString(text, -1) {
		all, _ = base64.RawStdEncoding.AppendDecode(all, []byte(word))
	}
	return string(all)
}

// erasesEveryCopy checks an erasure against dump, which returns everything in the store and the audit trail as text.
func erasesEveryCopy(h *harness, dump func() string) {
	t, client := h.t, h.sendingClient(nil, nil)
	_, _ = h.paySeller(client, "paid", erika, dedupe.NotCommitted(errors.New("busy, "+erika)))
	_, _ = h.paySeller(client, "paid", erika, nil)
	_, _ = h.paySeller(client, "declined", erika, dedupe.Permanent(errors.New(erika+" has no account")))
	_, _ = h.paySeller(client, "other", "Schmidt", nil)
	before := h.wantState(keyOf("paid"), store.StateCompleted)
	wantTexts(t, h.exec(eraseErika, exitOK), "2 to erase", "Nothing was changed")
	wantTexts(t, dump(), "paid "+erika, "Dear "+erika, "busy, "+erika, erika+" has no account")

	wantTexts(t, h.exec(eraseErika+" --yes", exitOK), "erased: 2", "dead letters", "audit entries")
	if all := dump(); strings.Contains(all, erika) {
		t.Errorf("the name is still stored:\n%s", all)
	}
	wantTexts(t, dump(), "paid Schmidt", "Dear Schmidt", "ticket 4711")
	basetest.WantEqual(t, "expiry", h.wantState(keyOf("paid"), store.StateCompleted).ExpiresAt, before.ExpiresAt)

	errRan := errors.New("the handler ran again")
	if reply, err := h.paySeller(client, "paid", erika, errRan); err != nil || !reply.Skipped || !reply.Omitted {
		t.Errorf("got %+v, %v for a duplicate, want it skipped without a result", reply, err)
	}
	if _, err := h.paySeller(client, "paid", "Schmidt", errRan); !errors.Is(err, dedupe.ErrKeyReuse) {
		t.Errorf("got %v for another body, want ErrKeyReuse", err)
	}
	if _, err := h.paySeller(client, "declined", erika, errRan); !errors.Is(err, dedupe.ErrFailed) {
		t.Errorf("got %v for a duplicate of a decline, want ErrFailed", err)
	}
	wantTexts(t, h.exec("inspect paid -o refund -t acme --result", exitOK), "erased")
	wantTexts(t, h.exec("erase paid -o refund -t acme --reason again", exitOK), "1 with nothing to erase")
}

func TestEraseLeavesNoCopyInDynamoDB(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", exitOK)
		erasesEveryCopy(h, func() string {
			time.Sleep(time.Hour) // An extended window would show.
			items, err := json.Marshal([]any{h.server.Items("claimonce"), h.server.Items("trail")})
			basetest.Must(h.t, err)
			return withDecodedBase64(string(items))
		})
	})
}

func TestEraseReportsWhatItSkipsAndLeaves(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_OPERATION"] = "payout" // It must not narrow the scan.
		_, _ = h.paySeller(h.sendingClient(nil, nil), "paid", erika, nil)
		_, _ = h.paySeller(h.sendingClient(nil, nil), "lost", erika, errReset)
		_, _ = h.paySeller(h.sendingClient(errReset, nil), "unsent", erika, nil)
		open := func() []store.Record {
			return []store.Record{
				h.wantState(keyOf("lost"), store.StateUnknown), h.wantState(keyOf("unsent"), store.StateCompleted),
			}
		}
		before := open()
		h.exec(eraseErika, exitOK)
		h.exec(eraseErika+" --yes", exitRejected)
		h.exec("erase -t acme --reason ended --yes --json", exitRejected)
		h.exec("erase paid -o refund -t acme --reason again --yes", exitOK)
		h.exec("erase -t acne --reason ended --yes", exitNotFound)
		if diff := testdiff.Diff(open(), before); diff != "" {
			t.Errorf("an unfinished operation or an unsent message was changed %s", diff)
		}
		h.golden("erase")
	})
}

func TestEraseRefusesAnUnclearSelection(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for flags, want := range map[string]string{
			"-o refund":                  "select the records",
			"--label seller=a --tenant=": "--tenant is empty",
			"--label seller=":            "a name and a value",
			"--label a=1 --label a=2":    "is repeated",
			"k -o refund --label a=1":    "not both",
			"k1 k2 -o refund":            "one KEY",
			"--keys= -t acme":            "--keys is empty",
			"--keys keys.txt":            "--operation",
			"-t acme --reason=":          "--reason is required",
			"--label ticket=4711":        "would stay in the audit trail",
		} {
			wantTexts(t, h.exec("erase --yes --reason ticket~4711 "+flags, exitUsage), want)
		}
	})
}

func TestEraseFindsAnExpiredRecordByItsKey(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for _, id := range []string{"a", "b", "c"} {
			_, _ = h.paySeller(h.sendingClient(nil, nil), id, erika, nil)
		}
		time.Sleep(29*day + time.Hour)
		h.env["CLAIMONCE_OPERATION"] = "payout"
		for _, key := range []string{
			"a -o refund -t acme", keyOf("b").StoreID(), "-o refund -t acme --keys " + h.linesFile("keys.txt", "c"),
		} {
			wantTexts(t, h.exec("erase --reason asked --yes "+key, exitOK), "erased: 1")
		}
		h.exec("erase d -o refund -t acme --reason asked --yes", exitNotFound)
	})
}

func TestInterruptedEraseContinuesWhenRunAgain(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for i := range 3 {
			_, _ = h.paySeller(h.sendingClient(nil, nil), fmt.Sprint("p", i), erika, nil)
		}
		out := h.interruptAfter(150*time.Second, eraseErika+" --yes --rate 0.01")
		wantTexts(t, out, "2 records erased so far", "erased: 2", "run the same command again")
		wantTexts(t, h.exec(eraseErika+" --yes", exitOK), "erased: 1")
	})
}

func TestEraseNamesTheBlobThatItCannotDelete(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		blobs := dedupetest.NewMemoryBlobStore()
		storage := dedupetest.NewResultStorage(t, results.Config{Blobs: blobs, Codec: dedupetest.XORCodec{}})
		client := h.sendingClient(nil, storage)
		seedResult(h, client, keyOf("large"), dedupetest.IncompressibleText(500<<10))
		blob := h.wantState(keyOf("large"), store.StateCompleted).Result.Blob
		for range 2 {
			out := h.exec("erase large -o refund -t acme --reason asked --yes", exitRejected)
			wantTexts(t, out, "cannot delete the blob "+blob, "delete them yourself")
		}
		if status, err := dedupe.StatusOf[string](t.Context(), client, keyOf("large")); err != nil || status.HasValue {
			t.Errorf("got HasValue = %t, %v, want no value", status.HasValue, err)
		}
	})
}

func TestErasedSendTxIsStillADuplicate(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, key := h.sendingClient(nil, nil), dedupe.Key{Tenant: "acme", Operation: "accept", ID: "r-1"}
		basetest.Must(t, dynamo.SendTx(t.Context(), client, nil, key, mailTo(erika)))
		basetest.Must(t, outbox.Flush(t.Context(), client, key))
		wantTexts(t, h.exec("erase -t acme --reason asked --yes", exitOK), "erased: 1")
		for seller, want := range map[string]error{erika: outbox.ErrDuplicate, "Schmidt": dedupe.ErrKeyReuse} {
			if err := dynamo.SendTx(t.Context(), client, nil, key, mailTo(seller)); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", seller, err, want)
			}
		}
	})
}

func TestErasedHTTPResponseIsNotReplayedAsEmpty(t *testing.T) {
	for _, c := range []struct {
		chargeErr       error
		status, charges int
		problem         string
	}{
		{nil, http.StatusOK, 1, "result_omitted"},
		{dedupe.Permanent(errors.New("no funds")), http.StatusPaymentRequired, 0, "operation_failed"},
	} {
		withCLI(t, func(t *testing.T, h *harness) {
			p := newPaymentRoute(h, nil)
			p.chargeErr = c.chargeErr
			p.wantPost(t, c.status, c.charges)
			h.exec("erase order-1 -o pay --reason asked --yes", exitOK)
			p.chargeErr = nil
			wantTexts(t, p.wantPost(t, c.status, c.charges), c.problem)
		})
	}
}
