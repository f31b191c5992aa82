package dlqmeta_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/store"
)

func TestCompletedStepsAreQuotedAndTruncated(t *testing.T) {
	t.Parallel()
	long := "pay/" + strings.Repeat("x", 128)
	for want, steps := range map[string][]string{
		"hold,pay/inv_17":           {"hold", "pay/inv_17"},
		`"pay/a,b","pay/\"c\""`:     {"pay/a,b", `pay/"c"`},
		long[:100] + "... 2 in all": {long, "notify"},
	} {
		var rec store.Record
		for _, step := range steps {
			rec.Steps = append(rec.Steps, store.Step{Name: step, State: store.StepCompleted})
		}
		if got := dlqmeta.HistoryOf(rec).CompletedSteps; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
