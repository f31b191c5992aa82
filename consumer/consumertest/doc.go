// Package consumertest tests your handler in milliseconds, without a broker or a database.
//
//	func TestDuplicateSendsOneMail(t *testing.T) {
//		mailer := &fakeMailer{}
//		m := consumertest.Message("user-1", Email{To: "ann@example.com"})
//		end := consumertest.New(t).Run(config(mailer), m, m)
//		if end != consumertest.Completed || mailer.Sent != 1 {
//			t.Errorf("%s with %d mails", end, mailer.Sent)
//		}
//	}
//
// [EveryCrash] repeats such a test with a crash at each point. docs/testing.md is the tutorial.
//
// Pass the consumer.Config of your program. The worker does not call its Source, Store, Logger, TenantLimiter,
// Dedupe.Sender or Dedupe.Results, so they may be nil or point at production. It does remove the source's envelope,
// such as sqs.SNS, from each message.
//
// Retries and lookups follow at once, and the clock is real, so your fake provider can be an httptest server. A handler
// with postgres.Tx or dynamo.Tx needs a test database and [Worker].UseConfiguredStore. To test with a real queue, use
// package localstack/localtest.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package consumertest
