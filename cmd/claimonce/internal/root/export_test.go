package root_test

import (
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
)

// export exports to a temporary file with the given name, and returns the file's contents and the command's output.
func (h *harness) export(flags, name string) (text, printed string) {
	h.t.Helper()
	path := filepath.Join(h.t.TempDir(), name)
	printed = h.exec("export "+flags+" "+path, 0)
	return readFile(h.t, path), printed
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func linesByKey(t *testing.T, text string) map[string]exportLine {
	t.Helper()
	lines := map[string]exportLine{}
	for raw := range strings.Lines(text) {
		var line exportLine
		if err := json.Unmarshal([]byte(raw), &line); err != nil {
			t.Fatal(err)
		}
		if _, twice := lines[line.Key]; twice {
			t.Errorf("%s was exported twice", line.Key)
		}
		lines[line.Key] = line
	}
	return lines
}

// seedResult runs an operation to completion with value as its result.
func seedResult[R any](h *harness, client *dedupe.Client, key dedupe.Key, value R) {
	h.t.Helper()
	_, err := dedupetest.Do(h.t.Context(), client, key, []byte("1"),
		func(context.Context, *dedupe.Operation) (R, error) { return value, nil })
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *harness) payOut(id string, bank error) {
	p := consoletest.ThreeStepPayout{
		Dedupe: h.dedupeClient(dedupe.Config{}), Key: keyOf(id), Recovery: dedupetest.RecoveryWithoutLookups(),
	}
	p.RunOnce(h.t.Context(), bank)
}

func TestExportSelectsRecordsByFinishTime(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("first", false, nil)
		h.seed("late", true, errReset)
		h.seed("open", true, errReset)
		seedResult(h, h.dedupeClient(dedupe.Config{}), dedupe.Key{Tenant: "acme", Operation: "mail", ID: "mail"}, 1)
		seedResult(h, h.dedupeClient(dedupe.Config{}), dedupe.Key{Tenant: "zeta", Operation: "refund", ID: "zeta"}, 1)
		time.Sleep(day)
		h.seed("midnight", false, nil)
		h.seed("open2", true, errReset)
		h.exec("terminate --verified late -o refund -t acme --reason looked --yes", 0)
		time.Sleep(day)

		const first, second = "--from 2000-01-01 --to 2000-01-02", "--from 2000-01-02 --to 2000-01-03"
		for flags, want := range map[string]struct{ keys, says string }{
			first:                    {"first", "Left out 1 unfinished record."},
			second:                   {"late midnight", "Wrote 2 records of refund for acme"},
			first + " --unfinished":  {"first open", "Unfinished records included: 1."},
			second + " --unfinished": {"late midnight open open2", "Unfinished records included: 2."},
			"--older-than 36h":       {"first", "Wrote 1 record "},
			"--to 2000-01-04":        {"first late midnight", "the period is not over yet"},
			"--from 1999-01-01":      {"first late midnight", "may have expired"},
		} {
			text, printed := h.export("-o refund -t acme "+flags, "refunds.jsonl")
			var keys []string
			for key := range linesByKey(t, text) {
				keys = append(keys, key)
			}
			slices.Sort(keys)
			basetest.WantEqual(t, flags, strings.Join(keys, " "), want.keys)
			if !strings.Contains(printed, want.says) {
				t.Errorf("%s: got %q, want %q", flags, printed, want.says)
			}
		}
	})
}

func TestExportWritesSpreadsheetCompatibleCSV(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.payOut("paid", nil)
		h.payOut("-half", errReset)
		var files []string
		for _, flags := range []string{"--result --label amount", "--result --per-step", "--tenant acme"} {
			text, _ := h.export("-o refund --unfinished "+flags, "refunds.csv")
			text, marked := strings.CutPrefix(text, byteOrderMark)
			basetest.WantEqual(t, "byte order mark", marked, true)
			if _, err := csv.NewReader(strings.NewReader(text)).ReadAll(); err != nil {
				t.Error(err)
			}
			files = append(files, "# "+flags+"\n"+text)
		}
		h.log.Reset() // The transcript contains a temporary path that differs between runs.
		h.log.WriteString(strings.Join(files, "\n"))
		h.golden("export")
	})
}

func TestIDsAndResultsAreExportedOnlyOnRequest(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.payOut("paid", nil)
		for flags, name := range map[string]string{"": "a.csv", "--per-step": "a.csv", "-o refund": "a.jsonl"} {
			without, _ := h.export(flags, name)
			with, _ := h.export(flags+" --result", name)
			for _, secret := range []string{"transfer_1", "notify_1"} {
				if strings.Contains(without, secret) || !strings.Contains(with, secret) {
					t.Errorf("want %s only with --result, got\n%s%s", secret, without, with)
				}
			}
		}
	})
}

func TestResultsAreExportedAsJSONOrText(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client := h.dedupeClient(dedupe.Config{})
		seedResult(h, client, keyOf("json"), map[string]int64{"cents": 1<<53 + 1})
		seedResult(h, client, keyOf("text"), dedupe.Result{ContentType: "text/plain", Body: []byte("12")})
		seedResult(h, client, keyOf("bytes"), dedupe.Result{Body: []byte{0xff}})
		seedResult(h, client, keyOf("long"), strings.Repeat("a", maxCellLength+1))
		for name, wants := range map[string][]string{
			"a.jsonl": {`"json":{"cents":9007199254740993}`, `"text":"12"`, `"base64":"/w=="`, `"json":"aaa`},
			"a.csv":   {`,"{""cents"":9007199254740993}",`, ",12,", ",,not_text,", ",,too_long_for_a_cell,"},
		} {
			text, _ := h.export("--result", name)
			for _, want := range wants {
				if !strings.Contains(text, want) {
					t.Errorf("%s does not contain %s", name, want)
				}
			}
		}
	})
}

func TestInterruptedExportLeavesOnlyResumablePartialFile(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		time.Sleep(30 * day)
		path := filepath.Join(t.TempDir(), "all.jsonl")
		line := "export --result --remove " + path
		if out := h.runWithFailingScan(line); !strings.Contains(out, "add --resume") {
			t.Errorf("got %q, want it to explain how to resume", out)
		}
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v, want no file under the final name", err)
		}
		basetest.WantEqual(t, "items after half a scan", len(h.server.Items("claimonce")), 8)

		h.exec(line, exitUsage)
		h.exec(line+" --resume --to 2000-01-02", exitUsage)
		killed := readFile(t, path+partialSuffix) + `{"id":"half a li`
		if err := os.WriteFile(path+partialSuffix, []byte(killed), 0o600); err != nil {
			t.Fatal(err)
		}
		h.wantText(line+" --resume", "Wrote 8 records", "Removed 8 expired")
		basetest.WantEqual(t, "lines", len(linesByKey(t, readFile(t, path))), 8)
		left, _ := filepath.Glob(path + ".*")
		basetest.WantEqual(t, "leftover temporary files", len(left), 0)

		h.exec(line, exitUsage) // The file is now the only copy.
		basetest.WantEqual(t, "lines after another run", len(linesByKey(t, readFile(t, path))), 8)
	})
}

func TestALongExportLogsItsProgress(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		text, printed := h.export("--rate 0.01", "all.csv")
		if !strings.Contains(printed, "items read so far, about ") {
			t.Errorf("got %q, want progress", printed)
		}
		basetest.WantEqual(t, "rows, including the header", strings.Count(text, "\n"), 9)
	})
}

func TestExportReportsCorruptRecord(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("good", false, nil)
		id := &types.AttributeValueMemberS{Value: keyOf("bad").StoreID()}
		_, err := dynamodb.NewFromConfig(h.aws()).PutItem(t.Context(), &dynamodb.PutItemInput{
			TableName: new("claimonce"),
			Item:      map[string]types.AttributeValue{"id": id, "co_key": &types.AttributeValueMemberS{Value: "bad"}},
		})
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "all.jsonl")
		out := h.exec("export -o refund --unfinished "+path, exitRejected)
		if !strings.Contains(out, "refund, key bad") {
			t.Errorf("got %q, want the record's key", out)
		}
		basetest.WantEqual(t, "lines", len(linesByKey(t, readFile(t, path))), 1)
		wantTexts(t, h.importExport(readFile(t, path), exitRejected), "is incomplete")
		seedResult(h, h.dedupeClient(dedupe.Config{}), dedupe.Key{Operation: "mail", ID: "sent"}, 1)
		h.export("-o mail", "mails.csv")
	})
}

func TestExportRejectsInvalidArguments(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		t.Chdir(t.TempDir())
		for _, args := range []string{
			"", "a.xlsx", "a.csv b.csv", "a.jsonl --label amount", "a.jsonl --per-step", "a.csv --resume",
			"a.csv --result --remove", "a.jsonl --remove", "a.csv --to 2000-01-01 --older-than 1d",
			"a.csv --from 2000-01-01 --to 2000-01-01",
		} {
			h.exec("export "+args, exitUsage)
		}
		h.offline = true
		h.exec("export a.csv", exitFailed)
		left, _ := filepath.Glob("*")
		basetest.WantEqual(t, "files", len(left), 0)
	})
}

// jq aborts at the first line that it cannot parse, so a single bad result would hide all the lines after it.
func TestJSONThatJQCannotReadIsExportedAsText(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		asText := map[string]bool{
			`"\ud83d"`: true, `{"\uD83Dx":1}`: true, `"\ud83d\u0041"`: true, `"\ude00"`: true,
			strings.Repeat(`{"a":`, 200) + "1" + strings.Repeat("}", 200): true,
			strings.Repeat("[", 10000) + strings.Repeat("]", 10000):       true, // too deep for --remove to parse

			`"\ud83d\ude00"`: false, `"\\ud83d"`: false, `"\"` + strings.Repeat("[", 300) + `"`: false,
		}
		bodies := slices.Collect(maps.Keys(asText))
		for i, body := range bodies {
			seedResult(h, h.dedupeClient(dedupe.Config{}), keyOf(strconv.Itoa(i)), dedupe.Result{Body: []byte(body)})
		}
		text, _ := h.export("--result --remove", "a.jsonl")
		lines := linesByKey(t, text)
		for i, body := range bodies {
			res := lines[strconv.Itoa(i)].Result
			if res.Text+string(res.JSON) != body || (res.Text != "") != asText[body] {
				t.Errorf("got the text %.30q and the JSON %.30q, want text: %t", res.Text, res.JSON, asText[body])
			}
		}
	})
}

func TestExportReportsRecordFromNewerVersion(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		_, err := dynamodb.NewFromConfig(h.aws()).PutItem(t.Context(), &dynamodb.PutItemInput{
			TableName: new("claimonce"), Item: map[string]types.AttributeValue{
				"id":        &types.AttributeValueMemberS{Value: keyOf("newer").StoreID()},
				"co_key":    &types.AttributeValueMemberS{Value: "newer"},
				"co_schema": &types.AttributeValueMemberN{Value: "99"},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		out := h.exec("export -o refund "+filepath.Join(t.TempDir(), "all.csv"), exitRejected)
		if !strings.Contains(out, "refund, key newer") {
			t.Errorf("got %q, want the record's key", out)
		}
	})
}

// If a producer generates a new key for each attempt, the consumer sees separate operations and cannot deduplicate
// them. The export reveals the mistake, because identical requests have the same fingerprint regardless of their keys.
func TestExportRevealsSameRequestSentWithTwoKeys(t *testing.T) {
	file := filepath.Join(t.TempDir(), "all.jsonl")
	withCLI(t, func(t *testing.T, h *harness) {
		h.secret = []byte("0123456789abcdef")
		h.seed("first", false, nil)
		h.seed("again", false, nil)
		h.exec("export "+file, 0)
		lines, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		keys := map[string][]string{}
		for line := range strings.Lines(string(lines)) {
			var a exportLine
			if err := json.Unmarshal([]byte(line), &a); err != nil {
				t.Fatal(err)
			}
			keys[a.Fingerprint] = append(keys[a.Fingerprint], a.Key)
		}
		if len(keys) != 1 || keys[""] != nil {
			t.Errorf("got keys by fingerprint %v, want both keys to share one fingerprint", keys)
		}
	})
}

func TestExportShowsThatRunningStepMayHaveTakenEffect(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		var text string
		_, _ = dedupe.Do(t.Context(), h.dedupeClient(dedupe.Config{}), keyOf("open"), []byte(`{}`), dedupe.AtMostOnce(),
			func(ctx context.Context, op *dedupe.Operation) (string, error) {
				return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
					text, _ = h.export("--unfinished", "open.jsonl")
					return "re_1", nil
				})
			})
		wantTexts(t, text, `"state":"in_progress"`, `"may_have_effect":true`)
	})
}

func TestExportExplainsWhyImportedKeyHasNoResult(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = "lost\n"
		h.exec("import -o refund --reason restored --by ann --yes -", exitOK)
		text, _ := h.export("--result", "all.csv")
		wantTexts(t, text, ",imported,restored,ann")
	})
}

// The export might be resumed under a different AWS profile whose account has a table with the same name. DynamoDB
// would accept the saved cursors for that table too.
func TestAnExportIsNotResumedInAnotherAccount(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		line := "export " + filepath.Join(t.TempDir(), "all.csv")
		h.runWithFailingScan(line)
		h.rewriteResponse = func(header http.Header, body []byte) []byte {
			header.Del("X-Amz-Crc32")
			return regexp.MustCompile(`:\d{12}:table/`).ReplaceAll(body, []byte(":999999999999:table/"))
		}
		wantTexts(t, h.exec(line+" --resume", exitUsage), "999999999999")
		h.rewriteResponse = nil
		h.wantText(line+" --resume", "Wrote 8 records")
	})
}

func TestCSVExportShowsThatARejectedSuccessMayHavePaid(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.runSteps("a", dedupe.SameKey(day), nil, errNotSent)
		h.runSteps("a", dedupe.SameKey(day), nil)
		h.exec("terminate a -o refund -t acme --verified --reason r --yes"+h.revFlag("a"), 0)
		text, _ := h.export(wholeOperation, "refund.csv")
		wantTexts(t, text, "state,partial,may_have_effect", "terminated,false,true")
	})
}
