// Package triage explains records to operators and applies their decisions. The CLI, the console and package admin are
// all built on its [Client], so they behave consistently.
//
// [Client.List] finds the records that need attention, and [Client.Advise] says what an operator can do about each. A
// decision resolves, retries or terminates an operation. [Client.PlanDecision] previews it using the real state
// machine, and [Client.Decide] applies it, writing an audit entry before and after. Bulk decisions, imports and erasure
// are planned and applied in the same two stages.
//
// Dead letters belong to package redrive.
package triage
