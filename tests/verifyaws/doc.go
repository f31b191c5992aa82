// Command verifyaws checks that SQS and DynamoDB in your AWS account behave the way this module assumes. Each
// assumption is called a fact, and is listed by ID in tests/verifyaws/README.md.
//
//	go run ./tests/verifyaws [-library] [-endpoint URL] [-region REGION] [-prefix PREFIX] [-known FILE] [-keep] [-yes]
//
// With -library, which make verify-aws sets, it also runs the integration tests of adapters/sqs and store/dynamo, and
// examples/worker. It builds them first, so it must be run from the repository's root directory.
//
// The command reads the standard AWS SDK environment variables (AWS_PROFILE, AWS_REGION, AWS_ENDPOINT_URL and so on).
// It prints what it will create and the expected cost, and asks for confirmation unless -yes is set. It touches only
// its own tables and queues, whose names begin with the prefix and a random ID for the run. It deletes them at the end,
// even after an interrupt or a failure.
//
// The report has one line per fact, stating whether the fact holds, does not hold (with the observed behavior), could
// not be checked (with the error), or was skipped (with the reason). The exit code is 0 if every checked fact holds,
// every library check passes, and the cleanup succeeds.
//
// tests/verifyaws/README.md lists the permissions that the command needs.
//
// # Known differences
//
// The -known file lists the facts that are known not to hold on a server. Each line has an ID followed by the reason.
// It is an error if a listed fact does hold, because that means the list is out of date.
//
// A fact is critical if its failure could pay twice or lose work. On AWS, the command rejects a file that lists one.
package main
