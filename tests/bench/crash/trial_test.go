//go:build long

package crash_test

import (
	"context"
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// Variants of the test worker. Each behaves predictably when killed, so an unexpected count indicates a bug in Trial.
const (
	acksLast  = "acks last"
	acksFirst = "acks first"
	givesUp   = "gives up"
)

// TestMain runs the test binary as a worker when it is started by a trial.
func TestMain(m *testing.M) {
	if os.Getenv(task.EnvStartedAt) != "" {
		task.Main(work)
		return
	}
	m.Run()
}

func work(ctx context.Context, t task.Task, meter *task.RunMeter) error {
	if t.Variant == givesUp {
		return errors.New("out of order")
	}
	client := sqs.NewFromConfig(t.AWSConfig())
	for ctx.Err() == nil {
		got, err := client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{QueueUrl: &t.QueueURL, WaitTimeSeconds: 20})
		if err != nil {
			continue // Retry, unless the trial has stopped the worker.
		}
		for _, m := range got.Messages {
			pay := func() error {
				_, err := meter.HandleBody([]byte(*m.Body))
				return err
			}
			ack := func() error {
				input := &sqs.DeleteMessageInput{QueueUrl: &t.QueueURL, ReceiptHandle: m.ReceiptHandle}
				_, err := client.DeleteMessage(context.WithoutCancel(ctx), input)
				return err
			}
			first, second := pay, ack
			if t.Variant == acksFirst {
				first, second = ack, pay
			}
			if err := errors.Join(first(), second()); err != nil {
				return err
			}
		}
	}
	return nil
}

func runTrial(t *testing.T, trial crash.Trial) (crash.OutcomeCounts, error) {
	t.Helper()
	var err error
	trial.Program, err = os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	trial.Queue, err = crash.OpenSQS(t.Context(), 2*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer trial.Queue.Close()
	trial.Script = crash.ScriptedRefunds(2)
	return trial.Run(t.Context())
}

func twoOfEach(faults ...crash.Fault) map[crash.Fault]int {
	counts := map[crash.Fault]int{}
	for _, f := range faults {
		counts[f] = 2
	}
	return counts
}

func TestTrialKillsWorkersAtScriptedPoints(t *testing.T) {
	t.Parallel()
	allOnce := crash.OutcomeCounts{crash.PaidOnce: twoOfEach(crash.Faults()...)}
	cases := map[string]struct {
		trial crash.Trial
		want  crash.OutcomeCounts
	}{
		"acking after paying duplicates payments": {
			crash.Trial{Variant: acksLast, Provider: crash.NoKeysNoSearch},
			crash.OutcomeCounts{
				crash.PaidOnce:  twoOfEach(crash.NoFault, crash.KilledBeforeCall),
				crash.PaidTwice: twoOfEach(crash.KilledBeforeResponse, crash.KilledAfterResponse, crash.SentTwice),
			},
		},
		"acking before paying loses payments": {
			crash.Trial{Variant: acksFirst, Provider: crash.NoKeysNoSearch},
			crash.OutcomeCounts{
				crash.PaidOnce:  twoOfEach(crash.NoFault, crash.KilledBeforeResponse, crash.KilledAfterResponse),
				crash.PaidTwice: twoOfEach(crash.SentTwice),
				crash.Lost:      twoOfEach(crash.KilledBeforeCall),
			},
		},
		"idempotency keys prevent duplicates": {crash.Trial{Variant: acksLast, Provider: crash.HonorsKeys}, allOnce},
		"searching before paying prevents duplicates": {
			crash.Trial{Variant: acksLast, Provider: crash.Searchable, SearchFirst: true}, allOnce,
		},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := runTrial(t, c.trial)
			if err != nil || !reflect.DeepEqual(got, c.want) {
				t.Errorf("got %v and %v, want %v", got, err, c.want)
			}
		})
	}
}

func TestTrialFailsIfWorkerExitsUnexpectedly(t *testing.T) {
	t.Parallel()
	got, err := runTrial(t, crash.Trial{Variant: givesUp})
	if err == nil || !strings.Contains(err.Error(), "out of order") {
		t.Errorf("got %v and %v, want the worker's error", got, err)
	}
}
