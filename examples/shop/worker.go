package main

import (
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Order is the body of every job. The jobs of one order have the same key too, and differ only in their type.
type Order struct {
	ID string `json:"id"`
}

// config is the shop's worker. The attribute Operation-Name picks a message's route.
//
// Each route has the recovery that fits its provider:
//   - The bank ignores keys, but it can be asked whether it has paid.
//   - The mailer remembers keys for a day.
//   - A second run of an invoice only writes the same file again. Invoices need much memory, so two run at a time.
func config(jobs queue.Source, records store.Store, bank Bank, mailer Mailer, pdf Printer) consumer.Config {
	askTheBank := reconcile.LookUp(maxLatency, bank.Find)
	return consumer.Config{
		Source: jobs,    // such as sqs.Queue(url)
		Store:  records, // such as dynamo.Table("claimonce")
		Routes: []consumer.Route{
			{Operation: "refund", Handler: consumer.Call(bank.Refund), Recovery: askTheBank},
			{Operation: "mail", Handler: consumer.Call(mailer.Send), Recovery: dedupe.SameKey(24 * time.Hour)},
			{Operation: "invoice", Handler: consumer.Job(pdf.Render), Recovery: dedupe.AtLeastOnce(), Workers: 2},
		},
	}
}

// maxLatency is the longest time that a request can need to take effect at the bank. A real bank needs minutes.
const maxLatency = time.Second

// voucherRoute is what the worker's next version adds.
func voucherRoute(mailer Mailer) consumer.Route {
	return consumer.Route{
		Operation: "voucher", Handler: consumer.Call(mailer.SendVoucher), Recovery: dedupe.SameKey(24 * time.Hour),
	}
}
