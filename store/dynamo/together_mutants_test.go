package dynamo_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

// What a mistake in the group commit would do to its statements and to their answers: the histories must tell.
func TestHistoriesShowMistakesOfTheGroupCommit(t *testing.T) {
	t.Parallel()
	none := func(batchJSON) {}
	for name, c := range map[string]struct{ statements, answers func(batchJSON) }{
		"an update forgets which revision it expects": {func(b batchJSON) {
			for _, s := range b["Statements"] {
				text, _ := s["Statement"].(string)
				if cut := strings.Replace(text, ` AND "revision"=?`, "", 1); cut != text {
					values, _ := s["Parameters"].([]any)
					s["Statement"], s["Parameters"] = cut, slices.Delete(values, len(values)-2, len(values)-1)
				}
			}
		}, none},
		"a refusal is taken for success": {none, func(b batchJSON) {
			for _, r := range b["Responses"] {
				delete(r, "Error")
			}
		}},
		"callers get each other's answers": {none, func(b batchJSON) { slices.Reverse(b["Responses"]) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Minute) // A batch goes on after its callers have given up.
				r := newRig(t)
				client := clientWith(tampering(r.server.Client(), c.statements, c.answers))
				store, err := dynamo.New(client, r.table, dynamo.Config{GroupCommit: true})
				if err != nil {
					t.Fatal(err)
				}
				rig := storetest.Rig{Artifacts: t.TempDir(), Open: func() (dedupe.Store, error) { return store, nil }}
				for rig.Seed = range 20 {
					if linearizable(t).Check(t.Context(), rig) != nil {
						t.Logf("seed %d shows it", rig.Seed)
						return
					}
				}
				t.Error("every history is linearizable, want one that is not")
			})
		})
	}
}

// batchJSON is the request or the response of BatchExecuteStatement.
type batchJSON map[string][]map[string]any

// tampering changes batches on their way. Each call takes fake time, which passes only when all callers wait.
// So writes gather into batches however the goroutines are scheduled.
func tampering(base *http.Client, statements, answers func(batchJSON)) way {
	return func(req *http.Request) (*http.Response, error) {
		time.Sleep(200 * time.Microsecond)
		if !strings.HasSuffix(req.Header.Get("X-Amz-Target"), ".BatchExecuteStatement") {
			return base.Do(req)
		}
		var b batchJSON
		if err := json.NewDecoder(req.Body).Decode(&b); err != nil {
			return nil, err
		}
		statements(b)
		body, err := json.Marshal(b)
		if err != nil {
			return nil, err
		}
		req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		resp, err := base.Do(req)
		if err != nil || resp.StatusCode != http.StatusOK {
			return resp, err
		}
		b = batchJSON{}
		if err := json.NewDecoder(resp.Body).Decode(&b); err != nil {
			return nil, err
		}
		answers(b)
		body, err = json.Marshal(b)
		resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		resp.Header.Del("X-Amz-Crc32")
		return resp, err
	}
}
