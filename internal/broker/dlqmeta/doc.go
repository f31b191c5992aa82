// Package dlqmeta defines the dead-letter metadata shared by workers, sources and tools.
//
//   - A [RecordIdentity] identifies the dead letter's record.
//   - An [OperationHistory] describes what happened to its operation.
//   - [RedriveAdvice] explains what to do about each reason.
//   - [AttributesFor] writes the attributes that are common to all brokers, and [EarlierCopyAttributes]
//     reads them back.
//
// The reason codes and attribute names are in the public package deadletter, because users need them too. All of this
// metadata is stored in queues, so later versions must be able to read it; see tests/compat.
package dlqmeta
