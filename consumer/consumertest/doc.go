// Package consumertest tests your own handler, in milliseconds and without a broker or a database.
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
// [EveryCrash] repeats such a test with a crash at each point.
//
// Pass the consumer.Config of your program. The worker doesn't call its Source, Store, Logger, TenantLimiter,
// Dedupe.Sender and Dedupe.Results, so they may be nil or point at production. Its log goes to the test's log. If the
// Source has an envelope, such as sqs.SNS, the worker removes it from each message.
//
// A handler with postgres.Tx or dynamo.Tx needs its database. Point the config's Store at a test database, and
// set [Worker].UseConfiguredStore. docs/postgres.md shows such a test.
//
// With Routes, make each message with [MessageOfType].
// Each route has its own recovery and lookup functions, as in production.
// A type that no route lists ends as a dead letter at once.
//
// There is no fake clock, so your provider may be an httptest server. Retries follow each other at once. To end a lease
// or to make a lookup due, the worker makes the record older. So you need no testing/synctest, whose clock would
// stop while a goroutine waits for a real connection.
//
// To test with a real queue, use package localstack/localtest.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package consumertest
