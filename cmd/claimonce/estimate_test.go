package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cost"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
)

// The estimate counts as a server does that bills as DynamoDB does.
func TestEstimateIsWhatIsBilled(t *testing.T) {
	onCall(t, func(t *testing.T, h *harness) {
		for i, size := range []int{0, 100, 400, 2000, 10_000, 100_000} {
			before := h.server.Usage("claimonce").Write
			client := h.dedupeClient(dedupe.Config{})
			key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprintf("%026d", i)}
			req, err := dedupetest.EngineOf(client).NewClaimRequest(key, []byte("1"))
			if err != nil {
				t.Fatal(err)
			}
			a, err := dedupetest.EngineOf(client).Claim(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			s := dedupetest.RunHandler(t.Context(), a.Operation,
				func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
					return dedupetest.RunAsOnlyStep(ctx, op, "charge",
						func(context.Context, string) (dedupe.Result, error) {
							return dedupe.Result{Body: basetest.IncompressibleBytes(size)}, nil
						})
				})
			if s.Err != nil {
				t.Fatal(s.Err)
			}
			got, want := cost.Workload{Steps: 1, ResultBytes: size}.WriteUnitsPerOperation(),
				float64(h.server.Usage("claimonce").Write-before)
			if got != want {
				t.Errorf("a result of %d bytes: estimated %v units, billed %v", size, got, want)
			}
		}
		h.does("estimate", exitUsage)
		h.does("estimate --rate 20", 0)
		h.does("estimate --rate 20 --result-size 10240 --window 29d --fifo", 0)
		h.does("estimate --rate 5000 --batch 10 --fifo --audit-retention 400d --standby", 0)
		h.golden("estimate")
	})
}

func (h *harness) estimate(flags string) (b cost.Bill) {
	h.t.Helper()
	consoletest.Must(h.t, json.Unmarshal([]byte(h.does("estimate --json "+flags, 0)), &b))
	return b
}

// The estimate may round sizes up by a quarter, because names and keys vary.
func TestEstimateMatchesAWorkerWithAnAuditTrail(t *testing.T) {
	onCall(t, func(t *testing.T, h *harness) {
		client := dynamodb.NewFromConfig(h.aws())
		_, err := dynamoaudit.Setup(t.Context(), client, "trail")
		consoletest.Must(t, err)
		sink, err := dynamoaudit.New(client, "trail", dynamoaudit.Config{})
		consoletest.Must(t, err)
		trail, err := audit.New(sink, audit.Config{})
		consoletest.Must(t, err)
		d := newDrill(h, nil, nil)
		d.deploy(func(c *consumer.Config) {
			c.Dedupe.Observe = trail.Observe
			c.Recovery = dedupe.SameKey(day)
			c.Handler = consumer.Call(func(context.Context, string, int) (string, error) {
				return strings.Repeat("r", 27), nil
			})
		})
		key := keyOf(strings.Repeat("k", 26))
		for range 2 { // The second message is a duplicate.
			d.send(key.ID)
			d.work(moment)
		}
		consoletest.Must(t, trail.Close(t.Context()))

		b := h.estimate("--rate 1 --duplicates 1 --result-size 29 --audit-retention 1d")
		entries := h.server.Usage("trail").Write
		consoletest.WantEqual(t, "the trail's write units", b.Audit.Writes.PerSecond(), entries)
		const overhead = 100
		for name, c := range map[string]struct{ estimated, stored float64 }{
			"record": {b.OneScan.ReadUnits * 8192 / b.Records, h.deletedBytes(key)},
			"trail":  {b.Audit.Storage.Quantity * 1e9 / day.Seconds(), h.tableBytes("trail") + entries*overhead},
		} {
			if c.estimated < c.stored || c.estimated > 1.25*c.stored {
				t.Errorf("%s: estimated %.0f bytes, stored %.0f", name, c.estimated, c.stored)
			}
		}
	})
}

// deletedBytes measures a record by deleting it, because the table also holds the reconciler's checkpoint.
func (h *harness) deletedBytes(key dedupe.Key) float64 {
	h.t.Helper()
	before := h.tableBytes("claimonce")
	_, err := dynamodb.NewFromConfig(h.aws()).DeleteItem(h.t.Context(), &dynamodb.DeleteItemInput{
		TableName: new("claimonce"),
		Key:       map[string]ddb.AttributeValue{"id": &ddb.AttributeValueMemberS{Value: key.StoreID()}},
	})
	consoletest.Must(h.t, err)
	return before - h.tableBytes("claimonce")
}

func (h *harness) tableBytes(table string) float64 {
	h.t.Helper()
	out, err := dynamodb.NewFromConfig(h.aws()).DescribeTable(h.t.Context(),
		&dynamodb.DescribeTableInput{TableName: &table})
	consoletest.Must(h.t, err)
	return float64(*out.Table.TableSizeBytes)
}

// docs/capacity.md also shows the loads that miss this target.
func TestScansCostAtMost15PercentAt200OperationsASecond(t *testing.T) {
	onCall(t, func(t *testing.T, h *harness) {
		for _, flags := range []string{"", "--fifo", "--batch 10", "--steps 1", "--steps 1 --batch 10"} {
			b := h.estimate("--rate 200 " + flags)
			if b.ScanCostFraction() > 0.15 || b.OneScan.Seconds > day.Seconds() {
				t.Errorf("%q: got a share of %.3f and %s, want at most 0.15 and a day",
					flags, b.ScanCostFraction(), formatScanTime(b.OneScan))
			}
		}
	})
}

func TestEstimateNamesOnlyTheLimitsThatAreNear(t *testing.T) {
	onCall(t, func(t *testing.T, h *harness) {
		for flags, want := range map[string]string{
			"--rate 800":                       "",
			"--rate 800 --audit-retention 30d": "warm_write_units",
			"--rate 200 --fifo":                "high-throughput",
			"--rate 200 --fifo --batch 10":     "",
			"--rate 5000 --steps 3":            "warm_write_units quota",
			"--rate 800 --window 365d":         "quota",
		} {
			named := regexp.MustCompile(`warm_write_units|quota|high-throughput`).
				FindAllString(h.does("estimate "+flags, 0), -1)
			consoletest.WantEqual(t, flags, strings.Join(named, " "), want)
		}
	})
}

func TestPagesShowWhatEstimateComputes(t *testing.T) {
	onCall(t, func(t *testing.T, h *harness) {
		const page = "../../docs/capacity.md"
		wantTable(t, page, "| operations a second | 20 | 200 | 5,000 |", h.billRows())

		var shares, delays []string
		for _, flags := range []string{
			"--batch 1", "--batch 2", "--batch 10", "--batch 10 --steps 1", "--batch 10 --window 7d",
			"--batch 10 --window 90d", "--batch 10 --result-size 1024", "--batch 10 --result-size 10240",
		} {
			b := h.estimate("--rate 200 " + flags)
			shares = append(shares, fmt.Sprintf("| `%s` | $%s | $%s | %.0f %% |",
				flags, formatCount(b.Total), formatCount(b.Scans.Cost), 100*b.ScanCostFraction()))
		}
		wantTable(t, page, "| `estimate --rate 200` with | total | scans | share |", shares)

		for _, records := range []float64{360e3, 1.8e6, 7.2e6, 500e6} {
			hours := cost.ScanSeconds(records) / time.Hour.Seconds()
			interval := cost.ScanIntervalSeconds(records) / time.Hour.Seconds()
			delays = append(delays, fmt.Sprintf("| %s | %.0f h | %.0f h |",
				formatCount(records), hours, interval+hours))
		}
		const alertsPage = "../../docs/observability.md"
		wantTable(t, alertsPage, "| records in the table | one scan | listed after, at most |", delays)
	})
}

func (h *harness) billRows() (rows []string) {
	dollars := func(n float64) string { return "$" + formatCount(n) }
	for _, rate := range []string{"20", "200", "5000"} {
		flags := "--batch 10 --rate " + rate
		b, audited := h.estimate(flags), h.estimate(flags+" --audit-retention 400d")
		for i, cell := range [][2]string{
			{"records, in millions", formatCount(b.Records / 1e6)},
			{"write units a second", formatCount(b.RecordTable.Writes.PerSecond())},
			{"read units a second, for the scan", formatCount(b.Scans.PerSecond())},
			{"writes", dollars(b.RecordTable.Writes.Cost)},
			{"storage", dollars(b.RecordTable.Storage.Cost)},
			{"point-in-time recovery", dollars(b.RecordTable.Backups.Cost)},
			{"scans", dollars(b.Scans.Cost)},
			{"SQS", dollars(b.SQS.Cost)},
			{"**total for a month**", "**" + dollars(b.Total) + "**"},
			{"total with a standby region", dollars(h.estimate(flags + " --standby").Total)},
			{"total with an audit trail of 30 days", dollars(h.estimate(flags + " --audit-retention 30d").Total)},
			{"total with an audit trail of 400 days", dollars(audited.Total)},
			{"the same with a standby region", dollars(h.estimate(flags + " --audit-retention 400d --standby").Total)},
			{"one scan", formatScanTime(b.OneScan)},
			{"one `compare` or `export`", fmt.Sprintf("$%.2f, %s", b.OneExport.Cost, formatScanTime(b.OneExport))},
		} {
			if i == len(rows) {
				rows = append(rows, "| "+cell[0]+" |")
			}
			rows[i] += " " + cell[1] + " |"
		}
	}
	return rows
}

// wantTable checks the rows of the Markdown table that has this header.
func wantTable(t *testing.T, path, header string, rows []string) {
	t.Helper()
	page := readFile(t, path)
	table := regexp.MustCompile(`(` + regexp.QuoteMeta(header) + `\n.*\n)(?:\|.*\n)*`).FindStringSubmatch(page)
	if table == nil {
		t.Fatalf("%s has no table %s", path, header)
	}
	want := table[1] + strings.Join(rows, "\n") + "\n"
	switch {
	case table[0] == want:
	case *rewrite:
		consoletest.Must(t, os.WriteFile(path, []byte(strings.Replace(page, table[0], want, 1)), 0o600))
	default:
		t.Errorf("%s: got\n%swant (make golden writes it)\n%s", path, table[0], want)
	}
}
