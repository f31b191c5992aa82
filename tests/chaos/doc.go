// Command chaos injects every kind of fault into real worker processes, and counts the effects.
//
// Workers read SQS and Kafka and keep their records in one DynamoDB table. Meanwhile:
//   - Workers are killed with SIGKILL, paused with SIGSTOP beyond their leases, and restarted.
//   - A proxy for SQS and DynamoDB drops responses to applied calls, cuts connections, delays and throttles.
//   - Connections to Kafka are cut.
//   - Producers resend unacknowledged messages, and send some once more later.
//
// Each worker has three routes, each a handler for one type of message: refunds, charges and payouts. Two keys in three
// are sent to more than one route, and half of those with the same body. So only the route tells these operations
// apart.
//
// A payment provider runs as its own process and pays as often as it is asked. Effects are counted from its journal.
// Many refunds and charges have two steps, a hold that reserves the amount, and then the payment. Each step's effects
// are counted separately. A payout is a consumer.Call, a handler that is a single provider call, so a reconciler that
// finds the payment can complete it.
//
// With -calls, each operation has one step, and most workers run every route as a Call. The others run handlers with
// steps, as in a rolling deploy, so both kinds resume each other's records.
//
// At the end, the chaos test compares the provider's statement for each route with the records, and must find no
// difference. It then injects five bugs into the same table, and must find each: a swallowed error, an SDK's retry, a
// wrong decline, a lost record and a wrong "not found".
//
// Three flags show that the chaos test can fail:
//   - -planted lets workers run every delivery, which causes double effects.
//   - -misrouted gives the charges to the route of refunds, which loses them.
//   - -pause 60s breaks the one assumption for a provider without keys: that no pause outlasts the maximum latency.
//
// make chaos starts the third-party servers and then this program. A seed fixes the random choices, but not the
// timing of the processes. This run has over 1,000 kills, and saves its output in tests/runs:
//
//	make chaos ARGS="-own -operations 100000 -duration 20m -workers 8 -trouble 700ms" |
//	  tee tests/runs/$(date -u +%F)-chaos.txt
//
// Read chaos.go first. producer.go makes the operations, routes.go and worker.go run them, supervisor.go and the
// proxies inject the faults, and verdict.go and statement.go judge the outcome.
package main
