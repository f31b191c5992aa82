// Package oncall explains records and dead letters to a person. The command line and the console are both built on it
// and on package operator, so they decide alike.
//
// [Desk.Find] looks up a key, an id or a hash. [Advice] is data: a [Cause], some sentences and a list of choices.
//
// [Desk.Look] receives some dead letters and gives each a [Fate]. [Batch.Redrive] sends one back, and [Batch.Close]
// hands back the rest. A [Letter] says in CanPayAgain whether a second effect may follow.
package oncall
