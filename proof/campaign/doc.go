// Command campaign injects every kind of fault into real worker processes, and counts the effects.
//
// Workers read SQS and Kafka and keep their records in one DynamoDB table. Meanwhile:
//   - Workers are killed with SIGKILL, paused with SIGSTOP beyond their leases, and restarted.
//   - A proxy for SQS and DynamoDB drops responses to applied calls, cuts connections, delays and throttles.
//   - Connections to Kafka are cut.
//   - Producers resend unacknowledged messages, and send some once more later.
//
// A payment provider runs as its own process and pays as often as it is asked. Effects are counted from its journal.
// A third of the operations have two steps, a hold and then the payment. Each step's effects are counted separately.
//
// With -calls, each operation has one step. Most workers run it as a consumer.Call, which a reconciler can complete.
// The others run a handler with steps, as in a rolling deploy, so both kinds go on with each other's records.
//
// At the end, the campaign compares the provider's statement with the records, and must find no difference. It then
// plants five faults in the same table, and must find each: a swallowed error, an SDK's retry, a wrong decline, a lost
// record and a wrong "not found".
//
// Two flags cause double effects, to show that the campaign can fail. -planted lets workers run every delivery. -pause
// 60s breaks the one assumption for a provider without keys: that no pause outlasts the maximum latency.
//
// make campaign starts the third-party servers and then this program. A seed fixes the random choices, but not the
// timing of the processes.
package main
