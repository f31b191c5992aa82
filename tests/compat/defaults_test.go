package compat_test

import (
	"context"
	"errors"
	"io"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/s3blob"
)

// computedDefaults lists, by name prefix, the settings whose defaults are computed on use rather than stored by a
// constructor.
var computedDefaults = []string{
	"retryhttp.Transport.",          // applied per request and checked by a test in that package
	"reconcile.Config.ScanInterval", // depends on the table's size
	"ratelimit.Config.Burst",        // depends on the tenant's rate
}

func TestDocumentedDefaultsAreApplied(t *testing.T) {
	t.Parallel()
	configs, specialCases := appliedDefaults(t)
	for structName, settings := range configStructs(t) {
		for _, s := range settings {
			name, want := structName+"."+s.name, parseQuantities(s.defaultValue)
			if slices.ContainsFunc(computedDefaults, func(p string) bool { return strings.HasPrefix(name, p) }) {
				continue
			}
			got := specialCases[name]
			if value := fieldAt(configs[structName], s.name); got == nil && value.CanInt() && !value.IsZero() {
				got = []int64{value.Int()}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: applied default is %v, but the comment says %q = %v", name, got, s.defaultValue, want)
			}
		}
	}
}

// appliedDefaults builds each component with only its required settings and returns the effective configs. specialCases
// holds the values of settings that are stored outside their config or have two defaults.
func appliedDefaults(t *testing.T) (configs map[string]reflect.Value, specialCases map[string][]int64) {
	t.Helper()
	brokers, source := []string{"127.0.0.1:1"}, sqs.Queue("http://127.0.0.1:1/000000000000/mail")
	topic := kafka.Topic("mail", kafka.Config{Brokers: brokers, Group: "mail", DeadLetter: "mail.dead"})
	sender := kafka.NewSender(kafka.SenderConfig{Brokers: brokers})
	worker, workerErr := consumer.New(consumer.Config{
		Operation: "mail", Source: source, Store: memstore.New(), Recovery: dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(context.Context, any) error { return nil }),
	})
	client, clientErr := dedupe.NewClient(memstore.New(), dedupe.Config{})
	middleware, middlewareErr := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true})
	trail, trailErr := audit.New(audit.JSONLines(io.Discard), audit.Config{})
	auditTable, tableErr := dynamoaudit.New(dynamodb.New(dynamodb.Options{}), "audit", dynamoaudit.Config{})
	if err := errors.Join(workerErr, clientErr, middlewareErr, trailErr, tableErr); err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	if err := errors.Join(topic.Close(ctx), sender.Close(ctx), trail.Close(ctx)); err != nil {
		t.Fatal(err)
	}

	read := func(component any, path string) reflect.Value { return fieldAt(reflect.ValueOf(component), path) }
	configs = map[string]reflect.Value{
		"consumer.Config":    read(worker, "routes.cfg"),
		"reconcile.Config":   read(worker, "reconciler.operationReconcilers.cfg"),
		"dedupe.Config":      read(client, "value.cfg"),
		"idemhttp.Config":    read(middleware, "cfg"),
		"sqs.Config":         read(source, "cfg"),
		"kafka.Config":       read(topic, "cfg"),
		"kafka.SenderConfig": read(sender, "cfg"),
		"memqueue.Config":    read(memqueue.New(memqueue.Config{}), "cfg"),
		"dynamo.Config":      read(dynamo.Table("claimonce"), "cfg"),
		"s3blob.Config":      read(s3blob.Bucket("results", s3blob.Config{}), "cfg"),
		"audit.Config":       read(trail, "cfg"),
		"dynamoaudit.Config": read(auditTable, "cfg"),
	}
	ofWorker := func(path string) int64 { return read(worker, path).Int() }
	return configs, map[string][]int64{
		"consumer.Config.MaxAttempts":  {ofWorker("routes.engine.cfg.MaxAttempts")},
		"consumer.Config.DrainTimeout": {ofWorker("routes.cfg.DrainTimeout"), ofWorker("batchDrainTimeout")},
	}
}

// fieldAt returns the field at a dotted path, or the zero Value if there is none. It dereferences pointers and takes
// the first element of slices. It also reads unexported fields, so that the API needs no accessors just for this test.
func fieldAt(v reflect.Value, path string) reflect.Value {
	for name := range strings.SplitSeq(path, ".") {
		if !v.IsValid() {
			break
		}
		if v.Kind() == reflect.Slice {
			v = v.Index(0)
		}
		v = reflect.Indirect(v).FieldByName(name)
	}
	return v
}

var (
	quantity = regexp.MustCompile(
		`\b(\d+)(?: (?:(ms|s|min|h|KiB|MiB)|(millisecond|second|minute|hour|day)s?))?\b`)
	units = map[string]int64{
		"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "day": int64(24 * time.Hour),
		"ms": int64(time.Millisecond), "millisecond": int64(time.Millisecond),
		"s": int64(time.Second), "second": int64(time.Second),
		"min": int64(time.Minute), "minute": int64(time.Minute),
		"h": int64(time.Hour), "hour": int64(time.Hour),
	}
	numberWords = []string{"one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"}
)

// parseQuantities returns the numbers in a text, with durations in nanoseconds and sizes in bytes. Only the first word
// may be a spelled-out number, as in "one hour". Later ones are ignored because they are only commentary, as in "50,
// which takes about five hours".
func parseQuantities(text string) (values []int64) {
	first, rest, _ := strings.Cut(strings.ReplaceAll(text, ",", ""), " ")
	if i := slices.Index(numberWords, first); i >= 0 {
		first = strconv.Itoa(i + 1)
	}
	for _, m := range quantity.FindAllStringSubmatch(first+" "+rest, -1) {
		number, _ := strconv.ParseInt(m[1], 10, 64)
		values = append(values, number*units[m[2]+m[3]])
	}
	return values
}
