package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func TestUSR17_ReplayedFailureSaysSo(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", dedupe.Permanent(errPlain)
		}
		defer r.Start().Stop()
		for i, want := range []bool{false, true} {
			id := r.cloud.keyed("k", `{"amount":1}`)
			elapse(time.Minute)
			got, letter := r.First(id).Replayed, fmt.Sprint(r.cloud.letters()[i].Attributes)
			if got != want || strings.Contains(letter, `"replayed":true`) != want {
				t.Errorf("got Replayed %v and the dead letter %s, want %v in both", got, letter, want)
			}
		}
	})
}
