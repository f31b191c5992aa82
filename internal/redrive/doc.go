// Package redrive sends dead letters back to their queue or topic, or discards them. The CLI and the console are both
// built on its [Client], so they behave consistently.
//
// [Client.ReceiveDeadLetters] receives the dead letters that an operator has selected, and keeps them hidden from other
// readers until the [Batch] is closed. For each one, [Client.PreviewRedrive] predicts from the operation's
// record what a worker would do, and whether that could pay twice. [Batch.Apply] then redrives or discards
// those that the operator has confirmed.
//
// Decisions about records belong to package triage.
package redrive
