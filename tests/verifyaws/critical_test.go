package main

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestReadmeAndProgramListTheSameCriticalFacts(t *testing.T) {
	t.Parallel()
	page, _ := readPage(t)
	_, table, _ := strings.Cut(page, "| critical facts |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	listed := regexp.MustCompile(`\bA\d+\b`).FindAllString(table, -1)
	var marked []string
	for _, f := range allFacts() {
		if f.critical {
			marked = append(marked, f.id)
		}
	}
	slices.Sort(listed)
	slices.Sort(marked)
	if len(marked) == 0 || !slices.Equal(listed, marked) {
		t.Errorf("the README lists the critical facts\n%v\nbut the program marks\n%v", listed, marked)
	}
}

// This test is not parallel because it sets environment variables.
func TestKnownCannotExcuseCriticalFactOnAWS(t *testing.T) {
	const emulator = "http://127.0.0.1:1"
	for _, c := range []struct {
		name, variable, endpoint string
		refused                  string
	}{
		{"AWS", "", "", "A1, A52"},
		{"an endpoint of AWS", "AWS_ENDPOINT_URL_SQS", "https://sqs-fips.us-east-1.amazonaws.com", "A1, A52"},
		{"only SQS emulated", "AWS_ENDPOINT_URL_SQS", emulator, "A1"},
		{"only DynamoDB emulated", "AWS_ENDPOINT_URL_DYNAMODB", emulator, "A52"},
	} {
		t.Run(c.name, func(t *testing.T) {
			env := accessKeyEnv()
			if c.variable != "" {
				env[c.variable] = c.endpoint
			}
			known := writeTempFile(t, "A1 critical\nA18 harmless\nA52 sometimes critical\nA72 harmless\n")
			err := runUntilPrompt(t, env, "-known", known)
			if want := "remove " + c.refused + " from the file"; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		})
	}
}

// This test is not parallel because it sets environment variables.
func TestKnownExcusesHarmlessFactOnAWSAndAnyFactOnEmulator(t *testing.T) {
	basetest.Must(t, runUntilPrompt(t, accessKeyEnv(), "-known", writeTempFile(t, "A18 harmless\nA72 harmless\n")))
	files, err := filepath.Glob("known/*.txt")
	basetest.Must(t, err)
	for _, file := range files {
		if err := runUntilPrompt(t, accessKeyEnv(), "-known", file, "-endpoint", "http://127.0.0.1:1"); err != nil {
			t.Errorf("%s: got %v, want the list to be accepted", file, err)
		}
	}
}

func TestOnlyCriticalFactDisprovedOnAWSForbidsRelease(t *testing.T) {
	for _, c := range []struct {
		name            string
		critical, onAWS bool
		result          error
		forbids         bool
	}{
		{"critical", true, true, factDisprovedf("lost"), true},
		{"harmless", false, true, factDisprovedf("slow"), false},
		{"inconclusive", true, true, errors.New("no route"), false},
		{"on an emulator", true, false, factDisprovedf("lost"), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(h *harness) {
				if c.onAWS { // Whatever the endpoint, the harness serves every request in memory.
					h.sqs = sqs.New(h.sqs.Options(), func(o *sqs.Options) { o.BaseEndpoint = nil })
				}
				// A library check fails too, and must not hide the warning.
				checks := h.untrackedSuite(func(*awsEnv) error { return errors.New("timed out") })
				check := func(context.Context, *awsEnv) error { return c.result }
				checks.facts = []awsFact{{id: "A52", check: check, critical: c.critical}}
				out, err := h.verify(h.Context(), checks)
				if err == nil {
					h.Fatalf("got success, want an error; output:\n%s", out)
				}
				warning := regexp.MustCompile(`DO NOT RELEASE, even if a second run passes.*A52`)
				basetest.WantEqual(h, "the report forbids a release", warning.MatchString(out), c.forbids)
				basetest.WantEqual(h, "the error forbids a release", warning.MatchString(err.Error()), c.forbids)
			})
		})
	}
}

// Otherwise the verdict would be NO RESULT, which a passing second run may excuse.
func TestUnrelatedErrorDoesNotHideADoubleClaim(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	b := breaker{
		call: "PutItem",
		onRequest: func(in object) {
			delete(in, "ConditionExpression")
			delete(in, "ExpressionAttributeNames")
		},
		onResponse: func(status int, out object, _ http.Header) int {
			if calls.Add(1) > 1 {
				return status
			}
			out["__type"] = "UnrelatedException"
			return http.StatusBadRequest
		},
	}
	oneClaimWins := allFacts()[0]
	if v := verdictFor(oneClaimWins, b.runCheck(t, oneClaimWins), "", false); v.kind != fails {
		t.Errorf("got %v (%s), want %v", v.kind, v.evidence, fails)
	}
}
