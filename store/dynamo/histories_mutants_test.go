package dynamo_test

import (
	"bytes"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

// The check of histories proves something only if it notices a broken write path.
func TestHistoriesShowMistakesOfTheWritePath(t *testing.T) {
	t.Parallel()
	for name, tamper := range map[string]func(*http.Client, *http.Request) (*http.Response, error){
		"a put forgets which revision it expects": func(base *http.Client, req *http.Request) (*http.Response, error) {
			body, err := io.ReadAll(req.Body)
			if err != nil {
				return nil, err
			}
			body = bytes.Replace(body, []byte("revision = :revision"), []byte("id <> :revision"), 1)
			req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
			return base.Do(req)
		},
		"a refusal is taken for success": func(base *http.Client, req *http.Request) (*http.Response, error) {
			resp, err := base.Do(req)
			if err == nil {
				resp.StatusCode = http.StatusOK
			}
			return resp, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.client = clientWith(way(func(req *http.Request) (*http.Response, error) {
					time.Sleep(200 * time.Microsecond) // Fake time makes the calls overlap.
					return tamper(r.server.Client(), req)
				}))
				rig := storetest.Rig{Open: r.opener(t, dynamo.Config{})}
				for rig.Seed = range 20 {
					if storetest.Check(t, rig, "linearizable") != nil {
						return
					}
				}
				t.Error("every history is linearizable, want one that is not")
			})
		})
	}
}
