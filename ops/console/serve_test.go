package console_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
)

func TestTheTokenSignsInOneBrowser(t *testing.T) {
	t.Parallel()
	cfg := consoletest.New(t).Config
	cfg.Who = nil
	jar, err := cookiejar.New(nil)
	consoletest.Must(t, err)
	status := func(jar http.CookieJar, address string) int {
		response, err := (&http.Client{Jar: jar}).Get(address)
		consoletest.Must(t, err)
		consoletest.Must(t, response.Body.Close())
		return response.StatusCode
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	consoletest.Must(t, console.Serve(ctx, "127.0.0.1:0", cfg, func(address string) {
		defer stop()
		home, _, _ := strings.Cut(address, "?")
		consoletest.Equal(t, "no cookie", status(jar, home), http.StatusUnauthorized)
		consoletest.Equal(t, "wrong token", status(jar, address+"A"), http.StatusUnauthorized)
		consoletest.Equal(t, "token", status(jar, address), http.StatusOK)
		consoletest.Equal(t, "cookie", status(jar, home), http.StatusOK)
		stranger, _ := cookiejar.New(nil)
		consoletest.Equal(t, "used token", status(stranger, address), http.StatusUnauthorized)
		neighbour := &url.URL{Scheme: "http", Host: "127.0.0.1:1", Path: "/"}
		consoletest.Equal(t, "cookies for another port", len(jar.Cookies(neighbour)), 0)
		stranger.SetCookies(neighbour, []*http.Cookie{{Name: "claimonce-session", Value: "guess"}})
		consoletest.Equal(t, "wrong cookie", status(stranger, home), http.StatusUnauthorized)
	}))
}

func TestServeRefusesTheNetwork(t *testing.T) {
	t.Parallel()
	for _, addr := range []string{"", ":0", "0.0.0.0:0", "[::]:0", "example.com:0"} {
		err := console.Serve(t.Context(), addr, console.Config{}, nil)
		if !strings.Contains(fmt.Sprint(err), "not a loopback address") {
			t.Errorf("%q: got %v, want a refusal", addr, err)
		}
	}
}
