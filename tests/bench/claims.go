package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// benchTableGrowth measures the cost of an operation as the table grows. It works on any server, because the in-memory
// test servers cannot hold ten million records.
func benchTableGrowth(ctx context.Context, args []string, w io.Writer) error {
	flags := flag.NewFlagSet("claims", flag.ContinueOnError)
	endpoint := flags.String("endpoint", "http://127.0.0.1:8000", "URL of the DynamoDB server")
	records := flags.String("records", "10000,10000000", "comma-separated record counts; each gets a prefilled table")
	rounds := flags.Int("rounds", 7, "how often each table is measured, in turn; medians are reported")
	operations := flags.Int("operations", 3000, "operations per round; each is a claim and a completion")
	workers := flags.Int("workers", 16, "number of concurrent operations")
	if err := flags.Parse(args); err != nil {
		return err
	}
	sizes, err := parseInts(*records)
	if err != nil {
		return fmt.Errorf("-records: %w", err)
	}
	client := dynamodb.NewFromConfig(task.Task{Endpoint: *endpoint}.AWSConfig())
	tables := make([]*prefilledTable, 0, len(sizes))
	for _, n := range sizes {
		t := &prefilledTable{
			client:  client,
			name:    "claims-" + strconv.Itoa(n),
			records: n,
			run:     strconv.FormatInt(time.Now().UnixNano(), 36),
		}
		if err := t.fill(ctx, *workers); err != nil {
			return err
		}
		tables = append(tables, t)
	}
	for range *rounds {
		for _, t := range tables {
			if err := t.measureOperations(ctx, *operations, *workers); err != nil {
				return err
			}
		}
	}
	fmt.Fprintf(w, "| records | client's CPU µs an operation | µs until an operation is done |\n|--:|--:|--:|\n")
	for _, t := range tables {
		fmt.Fprintf(w, "| %d | %.0f (%.0f to %.0f) | %.0f (%.0f to %.0f) |\n",
			t.records, median(t.cpu), slices.Min(t.cpu), slices.Max(t.cpu),
			median(t.wall), slices.Min(t.wall), slices.Max(t.wall))
	}
	return nil
}

// prefilledTable is a table with records whose keys no operation has.
type prefilledTable struct {
	client    *dynamodb.Client
	name, run string
	records   int
	serial    atomic.Int64
	cpu, wall []float64 // µs
}

// fill leaves a table alone that an earlier run has filled.
func (t *prefilledTable) fill(ctx context.Context, workers int) error {
	if _, err := dynamo.Setup(ctx, t.client, t.name); err != nil {
		return err
	}
	next, err := t.fillStartIndex(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	return runConcurrently(workers, func(worker int) error {
		for i := next + worker*batchSize; i < t.records; i += workers * batchSize {
			if i%(1<<20) < batchSize {
				fmt.Fprintf(os.Stderr, "%s: %d records after %v\n", t.name, i, time.Since(began).Round(time.Second))
			}
			if err := t.putFillerRecord(ctx, i, min(i+batchSize, t.records)); err != nil {
				return err
			}
		}
		return nil
	})
}

const batchSize = 25 // of BatchWriteItem

func (t *prefilledTable) putFillerRecord(ctx context.Context, from, to int) error {
	var puts []types.WriteRequest
	for i := from; i < to; i++ {
		puts = append(puts, types.WriteRequest{PutRequest: &types.PutRequest{Item: map[string]types.AttributeValue{
			"id": prefilledID(i), "expires_at": &types.AttributeValueMemberN{Value: "4102444800"},
		}}})
	}
	out, err := t.client.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{
		RequestItems: map[string][]types.WriteRequest{t.name: puts},
	})
	if err == nil && len(out.UnprocessedItems) > 0 {
		err = errors.New("the server did not take them all")
	}
	if err != nil {
		return fmt.Errorf("filling %s: %w", t.name, err)
	}
	return nil
}

func prefilledID(i int) types.AttributeValue {
	return &types.AttributeValueMemberS{Value: "old" + strconv.Itoa(i)}
}

// fillStartIndex goes by the last record alone: without it the table is filled from the start.
func (t *prefilledTable) fillStartIndex(ctx context.Context) (int, error) {
	out, err := t.client.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: &t.name, Key: map[string]types.AttributeValue{"id": prefilledID(t.records - 1)},
	})
	if err != nil || len(out.Item) == 0 {
		return 0, err
	}
	return t.records, nil
}

func (t *prefilledTable) measureOperations(ctx context.Context, operations, workers int) error {
	store, err := dynamo.New(t.client, t.name, dynamo.Config{})
	if err != nil {
		return err
	}
	client, err := dedupe.NewClient(store, dedupe.Config{})
	if err != nil {
		return err
	}
	var took atomic.Int64
	before := task.ProcessCPUTime()
	err = runConcurrently(workers, func(worker int) error {
		for i := worker; i < operations; i += workers {
			began := time.Now()
			key := dedupe.Key{Operation: "refund", ID: t.run + "-" + strconv.FormatInt(t.serial.Add(1), 10)}
			if err := claimAndComplete(ctx, client, key); err != nil {
				return err
			}
			took.Add(int64(time.Since(began)))
		}
		return nil
	})
	t.cpu = append(t.cpu, float64((task.ProcessCPUTime()-before).Microseconds())/float64(operations))
	t.wall = append(t.wall, float64(took.Load())/1000/float64(operations))
	return err
}

// runConcurrently runs f for each worker and waits for all.
func runConcurrently(workers int, f func(worker int) error) error {
	errs := make([]error, workers)
	var all sync.WaitGroup
	for i := range workers {
		all.Go(func() { errs[i] = f(i) })
	}
	all.Wait()
	return errors.Join(errs...)
}

func median(of []float64) float64 {
	sorted := slices.Sorted(slices.Values(of))
	return sorted[len(sorted)/2]
}

func claimAndComplete(ctx context.Context, client *dedupe.Client, key dedupe.Key) error {
	reply, err := dedupe.Do(ctx, client, key, []byte(`{"charge":"ch_1","amount":100}`), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			return dedupe.Result{Body: []byte(`{"id":"re_1"}`)}, nil
		})
	if reply.Skipped {
		return fmt.Errorf("the new key %v was replayed from its record", key)
	}
	return err
}
