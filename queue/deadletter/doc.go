// Package deadletter tells you why a message was dead-lettered.
//
//	meta, err := deadletter.Read(m)
//	fmt.Println(meta.Key, meta.Reason) // refund-17 attempts_exhausted
//
// A dead letter is a copy of the message, plus attributes that explain it. On Kafka they are headers. This package
// names those attributes, and the reasons.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package deadletter
