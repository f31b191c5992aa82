// Package deadletter names the attributes of a dead letter, and the reasons for which a consumer writes one.
//
// A dead letter is a copy of the message, plus attributes that explain it. On Kafka they are headers.
// Use these names in a program that reads dead letters, and in a source that writes them.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package deadletter
