// Package deadletter tells you why a message was dead-lettered.
//
//	meta, err := deadletter.Read(m)
//	fmt.Println(meta.Key, meta.Reason) // refund-17 attempts_exhausted
//
// A dead letter is a copy of the original message with extra attributes (headers, on Kafka) that describe the failure.
// This package defines the attribute names and the reason codes.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package deadletter
