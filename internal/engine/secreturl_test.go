package engine_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

func parseError(rawURL string) string {
	_, err := url.Parse(rawURL)
	return err.Error()
}

func TestSecretsInURLsAreNeitherLoggedNorStored(t *testing.T) {
	t.Parallel()
	const webhook = `Post "https://hooks.test/T01/s3cr3t": EOF`
	long := strings.Repeat("x", 3000)
	for _, c := range []struct{ text, want string }{
		{"notify: " + webhook, `notify: Post "https://hooks.test": EOF`},
		{fmt.Sprintf("%q", webhook), `"Post \"https://hooks.test\": EOF"`},
		{`Put "https://ann:s3cr3t@files.test:8443/a?b=c s3cr3t": EOF`, `Put "https://files.test:8443": EOF`},
		{`Get "http://[::1]:80?s3cr3t": EOF`, `Get "http://[::1]:80": EOF`},
		{`parse " https://hooks.test/\ts3cr3t\n": invalid`, `parse " https://hooks.test": invalid`},
		{"POST https://hooks.test/s3cr3t giving up", "POST https://hooks.test giving up"},
		{"GET https://api.test/s3cr3t: 502", "GET https://api.test: 502"},
		{`Put "https://files.test/?` + long + `": EOF`, `Put "https://files.test": EOF`},
		{"(see https://files.test/a.pdf?sig=s3cr3t), then", "(see https://files.test/a.pdf), then"},
		{"dial amqp://ann:s3@cr3t@mq.test/shop failed", "dial amqp://mq.test/shop failed"},
		{`Post "hooks.test/T01/s3cr3t": unsupported scheme ""`, `Post "(hidden)": unsupported scheme ""`},
		{fmt.Sprintf("%q", `Post "/s3cr3t": EOF`), `"Post \"(hidden)\": EOF"`},
		{`Post "": unsupported scheme ""`, `Post "": unsupported scheme ""`},
		{`Post "https://hooks.test/a\"s3cr3t": EOF`, `Post "https://hooks.test": EOF`},
		{`Post "https://hooks.test/s3cr3t`, `Post "https://hooks.test`},
		{`{"e":"Post \"https:\/\/hooks.test\/s3cr3t\": EOF"}`, `{"e":"Post \"https://hooks.test\": EOF"}`},
		{`{"url":"https:\/\/ann:s3cr3t@files.test\/a?s3cr3t"}`, `{"url":"https://files.test/a"}`},
		{parseError("https://ann:s3/cr3t@files.test"), `parse "(hidden)": invalid port "(hidden)" after host`},
		{parseError("https://ann:s3#cr3t@files.test"), `parse "(hidden)": invalid port "(hidden)" after host`},
		{`Get "https://ann:53/cr3t@files.test": EOF`, `Get "(hidden)": EOF`},
		{"dial amqp://ann:s3/cr#3t@mq.test/shop failed", "dial amqp://mq.test/shop failed"},
		{"see https://bank.test:8443/@ann", "see https://bank.test:8443/@ann"},
		{`{"type":"https://bank.test/problems/closed"}`, `{"type":"https://bank.test/problems/closed"}`},
		{`delete "a/b?c": is https://bank.test up?`, `delete "a/b?c": is https://bank.test up?`},
	} {
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{})
		if got := engine.FromClient(client).LoggableError(errors.New(c.text)); got != c.want {
			t.Errorf("got the log text %.100q, want %q", got, c.want)
		}
		run := inHandler(t, client, func(context.Context, *dedupe.Operation) error { return errors.New(c.text) })
		if got := run.Record.Reason; got != c.want {
			t.Errorf("got the reason %.100q, want %q", got, c.want)
		}
	}
}
