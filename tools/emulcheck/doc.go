// Command emulcheck checks an SQS or DynamoDB server against AWS's documentation, using the AWS SDK for Go v2.
//
//	go run . -name moto -sqs http://127.0.0.1:5000 -dynamo http://127.0.0.1:5000 -known known/moto.txt
//
// Each case prints one line: pass, FAIL, info (AWS promises neither answer) or known (a failure that the -known file
// lists with its reason). A listed case that passes prints PASSES and fails the run, so the lists stay true. The last
// line has the totals. Use it only on a loopback server: it creates and deletes queues and a table.
package main
