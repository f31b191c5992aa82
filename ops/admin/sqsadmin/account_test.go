package sqsadmin_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/admin/sqsadmin"
)

func TestRedriverChecksWhichAccountADeadLetterCameFrom(t *testing.T) {
	t.Parallel()
	const home, away = "000000000000", "111111111111" // The dead-letter queue is at home.
	for name, c := range map[string]struct {
		movedFrom, source, to string
		formerNames           []string
		wantErr               string
	}{
		"written at home":              {source: "refunds", to: home},
		"written away":                 {source: away + "/refunds", to: away},
		"written away, sent home":      {source: away + "/refunds", to: home, wantErr: `"` + away + `/refunds"`},
		"moved at home, sent away":     {movedFrom: "refunds", to: away, wantErr: `queue "` + home + `/refunds"`},
		"no account, sent away":        {source: "refunds", to: away, wantErr: "-queue " + home + "/refunds=refunds"},
		"no account, with that flag":   {source: "refunds", to: away, formerNames: []string{home + "/refunds"}},
		"written by a former queue":    {source: away + "/old", to: home, formerNames: []string{away + "/old"}},
		"a former name, in full":       {source: "old", to: home, formerNames: []string{home + "/old"}},
		"a former name, wrong account": {source: away + "/old", to: home, formerNames: []string{"old"}, wantErr: away},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newSharedQueues(t)
				s.addDeadLetter(c.movedFrom, c.source)
				redriver, err := sqsadmin.Queue{
					Client: s.client, URL: strings.Replace(s.urls["refunds"], home, c.to, 1),
					DeadLetterURL: s.urls["dead"], FormerNames: c.formerNames,
				}.OpenRedriver(t.Context())
				basetest.Must(t, err)
				defer func() { basetest.Must(t, redriver.DeadLetters.Close(t.Context())) }()
				messages, err := redriver.DeadLetters.Receive(t.Context(), 1)
				basetest.Must(t, err)

				_, err = redriver.DestinationOf(messages[0])
				if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("got %v, want the error %q", err, c.wantErr)
				}
				if c.wantErr != "" && redriver.Send(t.Context(), messages[0]) == nil {
					t.Error("Send accepted the dead letter")
				}
			})
		})
	}
}
