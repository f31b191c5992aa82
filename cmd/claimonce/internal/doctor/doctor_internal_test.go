package doctor

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
)

func TestFindingsDoNotDependOnTheWordingOfErrors(t *testing.T) {
	t.Parallel()
	c := checker{Config: Config{Worker: &queueflags.WorkerSettings{Queue: "refunds"}}}
	c.addErrors(errors.Join(
		errors.New("the queue is missing: create it"),
		errors.New("the table is missing: create it"),
		errors.New("the bucket lacks\n\ta rule\n\ta policy"),
		fmt.Errorf("request 1 failed with %w", errors.New("an expired token")),
		fmt.Errorf("request 2 failed with %w", errors.New("an expired token")),
	))
	var got []string
	for _, f := range c.Findings {
		got = append(got, f.Problem)
	}
	want := []string{
		"the queue is missing: create it", "the table is missing: create it",
		"the bucket lacks a rule", "the bucket lacks a policy", "request 1 failed with an expired token",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
