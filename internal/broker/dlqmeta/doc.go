// Package dlqmeta holds what workers, sources and tools must agree on about a dead letter.
//
//   - A [RecordIdentity] names the dead letter's record, and an [OperationHistory] says what happened to its operation.
//   - [RedriveAdvice] says what to do about each reason.
//   - [AttributesFor] writes the attributes that every broker's dead letters have, and [EarlierCopyAttributes]
//     reads them back.
//
// Package deadletter has the names of the reasons and attributes, because users need those too.
// All of this is stored in queues, so later versions must be able to read it: see tests/compat.
package dlqmeta
