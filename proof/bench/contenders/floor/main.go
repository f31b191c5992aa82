// Command floor is the hand-written loop without the SDK and without net/http. It shows the least that these calls can
// cost. It is no example to follow: it has no TLS, retries or timeouts, and trusts that keys need no escaping.
package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/claimonce/claimonce/proof/bench/byhand"
	"github.com/claimonce/claimonce/proof/bench/task"
)

const (
	receiveBody = `{"QueueUrl":"%s","MaxNumberOfMessages":10,"WaitTimeSeconds":20,"MessageAttributeNames":["%s"]}`
	claimBody   = `{"TableName":"%s","Item":{"id":{"S":"%s"},"owner":{"S":"%s"},"state":{"S":"running"},` +
		`"fingerprint":{"B":"%s"},"created_at":{"N":"%d"},"locked_until":{"N":"%d"}},"ConditionExpression":` +
		`"attribute_not_exists(id) OR expires_at <= :seconds OR (#state = :running AND locked_until <= :now)",` +
		`"ExpressionAttributeNames":{"#state":"state"},"ReturnValuesOnConditionCheckFailure":"ALL_OLD",` +
		`"ExpressionAttributeValues":{":seconds":{"N":"%d"},":now":{"N":"%[5]d"},":running":{"S":"running"}}}`
	completeBody = `{"TableName":"%s","Key":{"id":{"S":"%s"}},"ConditionExpression":"#owner = :owner",` +
		`"UpdateExpression":"SET #state = :done, #result = :result, expires_at = :expires REMOVE locked_until",` +
		`"ExpressionAttributeNames":{"#state":"state","#result":"result","#owner":"owner"},` +
		`"ExpressionAttributeValues":` +
		`{":done":{"S":"done"},":owner":{"S":"%s"},":result":{"B":"%s"},":expires":{"N":"%d"}}}`
)

type message struct {
	ReceiptHandle, Body string
	MessageAttributes   map[string]struct{ StringValue string }
}

type caller interface {
	// callf decodes the response into out, unless that is nil.
	callf(ctx context.Context, operation string, out any, format string, args ...any) error
}

type floor struct {
	task.Task

	lap          *task.Lap
	table, queue caller
	done         chan string
}

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, lap *task.Lap) error {
	open := newService
	if t.Variant == task.NetHTTP {
		open = newStandard
	}
	f := &floor{
		Task: t, lap: lap, done: make(chan string, 10),
		table: open(t, "dynamodb", "DynamoDB_20120810"), queue: open(t, "sqs", "AmazonSQS"),
	}
	lap.Begin()
	var deletes sync.WaitGroup
	deletes.Go(func() {
		byhand.DeleteInBatches(f.done, func(handles []string) { f.delete(context.WithoutCancel(ctx), handles) })
	})
	byhand.Loop(ctx, t.Workers, f.receive, f.handle)
	close(f.done)
	deletes.Wait()
	return nil
}

func (f *floor) receive(ctx context.Context) ([]message, error) {
	var out struct{ Messages []message }
	err := f.queue.callf(ctx, "ReceiveMessage", &out, receiveBody, f.QueueURL, task.KeyAttribute)
	return out.Messages, err
}

func (f *floor) handle(ctx context.Context, m message) error {
	key, body := m.MessageAttributes[task.KeyAttribute].StringValue, []byte(m.Body)
	owner, now, digest, binary := rand.Text(), time.Now(), sha256.Sum256(body), base64.StdEncoding.EncodeToString
	err := f.table.callf(ctx, "PutItem", nil, claimBody,
		f.Table, key, owner, binary(digest[:]), now.UnixMilli(), now.Add(time.Minute).UnixMilli(), now.Unix())
	if err != nil {
		return err
	}
	receipt, err := f.lap.HandleBody(body)
	if err != nil {
		return err
	}
	result, err := json.Marshal(receipt)
	if err != nil {
		return err
	}
	err = f.table.callf(ctx, "UpdateItem", nil, completeBody,
		f.Table, key, owner, binary(result), now.AddDate(0, 0, 15).Unix())
	if err == nil {
		f.done <- m.ReceiptHandle
	}
	return err
}

func (f *floor) delete(ctx context.Context, handles []string) {
	var entries []byte
	for i, handle := range handles {
		entries = fmt.Appendf(entries, `,{"Id":"%d","ReceiptHandle":"%s"}`, i, handle)
	}
	err := f.queue.callf(ctx, "DeleteMessageBatch", nil, `{"QueueUrl":"%s","Entries":[%s]}`, f.QueueURL, entries[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}
