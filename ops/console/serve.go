package console

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
)

// Serve runs a console for the user of this machine until ctx ends. addr must be a loopback address, such as
// "127.0.0.1:0". Serve passes ready the URL to open, which signs in one browser and then stops working.
//
// To serve other people, mount [New] behind your own sign-in.
func Serve(ctx context.Context, addr string, cfg Config, ready func(url string)) error {
	if !isLoopback(hostName(addr)) {
		return fmt.Errorf("console: %q is not a loopback address: use 127.0.0.1:PORT, and reach it with ssh -L", addr)
	}
	c, err := New(cfg)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("console: %w", err)
	}
	c.session = &session{prefix: "/" + strings.ToLower(rand.Text()[:12]), token: rand.Text(), cookie: rand.Text()}
	server := &http.Server{Handler: http.StripPrefix(c.session.prefix, c), ReadHeaderTimeout: readTimeout}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	ready("http://" + listener.Addr().String() + c.session.prefix + "/?token=" + c.session.token)
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	// Close waits for decisions under way. Shutdown would also wait for a browser's spare connections.
	return errors.Join(err, c.Close(context.WithoutCancel(ctx)), server.Close())
}

const sessionCookie = "claimonce-session"

// A session keeps out the machine's other users, who can reach a loopback port too.
type session struct {
	// Browsers send a cookie to every port of its host (RFC 6265, section 8.5). A random path keeps ours from other
	// local servers, and lets two consoles run side by side.
	prefix        string
	token, cookie string
	used          atomic.Bool
}

// admit accepts the session's cookie, or exchanges the unused token for it.
func (s *session) admit(w http.ResponseWriter, r *http.Request) bool {
	if cookie, err := r.Cookie(sessionCookie); err == nil && sameSecret(cookie.Value, s.cookie) {
		return true
	}
	if !sameSecret(r.URL.Query().Get("token"), s.token) || s.used.Swap(true) {
		return false
	}
	setCookie(w, sessionCookie, s.cookie, s.prefix, 0)
	return true
}

func sameSecret(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func setCookie(w http.ResponseWriter, name, value, path string, seconds int) {
	http.SetCookie(w, &http.Cookie{ //nolint:gosec // A loopback address has no TLS, so the cookie cannot be Secure.
		Name: name, Value: value, Path: path, MaxAge: seconds, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	})
}
