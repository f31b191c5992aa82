package engine_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// Unavailable recognizes these errors by their text. The tests get them from net/http, so that they fail if a new Go
// version rewords one.

// Frame types, flags and error codes from RFC 9113.
const (
	dataFrame, headersFrame, resetFrame, settingsFrame, goAwayFrame = 0, 1, 3, 4, 7
	endStream, endHeaders                                           = 1, 4
	noError, protocolError, internalError, refusedStream            = 0, 1, 2, 7
)

func frame(kind, flags, stream byte, payload ...byte) []byte {
	return append([]byte{0, 0, byte(len(payload) & 0xff), kind, flags, 0, 0, 0, stream}, payload...)
}

func resetStream(code byte) []byte { return frame(resetFrame, 0, 1, 0, 0, 0, code) }

func goAway(lastStream, code byte) []byte {
	return frame(goAwayFrame, 0, 0, 0, 0, 0, lastStream, 0, 0, 0, code)
}

// postPayment sends a request whose body cannot be rewound, which keeps net/http from retrying it.
func postPayment(t *testing.T, client *http.Client, url string) error {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, io.NopCloser(strings.NewReader("{}")))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	_, err = io.ReadAll(resp.Body)
	return err
}

// errorAfterFrames returns the client's error if a server responds with frames and then closes the connection.
func errorAfterFrames(t *testing.T, frames ...[]byte) error {
	t.Helper()
	bank := httptest.NewUnstartedServer(nil)
	bank.EnableHTTP2 = true
	bank.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
		"h2": func(_ *http.Server, conn *tls.Conn, _ http.Handler) {
			discardRequest(conn)
			_, _ = conn.Write(append(frame(settingsFrame, 0, 0), slices.Concat(frames...)...))
			_ = conn.CloseWrite()
			_, _ = io.Copy(io.Discard, conn) // Closing with unread data would cause a TCP reset.
		},
	}
	bank.StartTLS()
	defer bank.Close()
	return postPayment(t, bank.Client(), bank.URL)
}

// discardRequest reads a new HTTP/2 connection up to the end of its first request.
func discardRequest(conn net.Conn) {
	const prefaceBytes = 24
	_, _ = io.CopyN(io.Discard, conn, prefaceBytes)
	var header [9]byte
	for header[3] != dataFrame || header[4]&endStream == 0 {
		if _, err := io.ReadFull(conn, header[:]); err != nil {
			return
		}
		_, _ = io.CopyN(io.Discard, conn, int64(header[1])<<8|int64(header[2]))
	}
}

// errorAfterSilence returns the client's error if an HTTP/2 server never responds. It uses a pipe and fake time, so
// that the transport cannot time out before it has sent the request.
func errorAfterSilence(t *testing.T, transport *http.Transport) (err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer func() { _ = server.Close() }()
		go func() { _, _ = io.Copy(io.Discard, server) }()
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return client, nil }
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
		err = postPayment(t, &http.Client{Transport: transport}, "http://bank.example")
	})
	return err
}

func wantStateAfterUnavailable(t *testing.T, want store.State, causes map[string]error) {
	t.Helper()
	for name, cause := range causes {
		s := inHandler(t, newClient(t, newMapStore(), dedupe.AtMostOnce(), dedupe.Config{}),
			func(context.Context, *dedupe.Operation) error { return dedupe.Unavailable(cause) })
		if cause == nil || s.State != want {
			t.Errorf("%s: got %v after the error %v, want %v", name, s.State, cause, want)
		}
	}
}

func TestUnavailableIsNotRetriedAfterABrokenResponse(t *testing.T) {
	t.Parallel()
	garbled := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Transfer-Encoding", "garbled")
	}))
	defer garbled.Close()
	headers := frame(headersFrame, endHeaders, 1, 0x88, 0x5c, 1, '1') // status 200 and Content-Length 1, in HPACK
	reset := errorAfterFrames(t, resetStream(internalError))
	pings := &http.HTTP2Config{SendPingTimeout: time.Second}
	wantStateAfterUnavailable(t, store.StateUnknown, map[string]error{
		"reset":                 reset,
		"reset, then refused":   errors.Join(reset, errorAfterFrames(t, resetStream(refusedStream))),
		"reset in the body":     errorAfterFrames(t, headers, resetStream(internalError)),
		"stream protocol error": errorAfterFrames(t, resetStream(protocolError)),
		"invalid frame":         errorAfterFrames(t, frame(dataFrame, 0, 0)),
		"body too long":         errorAfterFrames(t, headers, frame(dataFrame, endStream, 1, '{', '}')),
		"closed":                errorAfterFrames(t),
		"GOAWAY, then closed":   errorAfterFrames(t, goAway(1, noError)),
		"header timeout":        errorAfterSilence(t, &http.Transport{ResponseHeaderTimeout: time.Second}),
		"connection lost":       errorAfterSilence(t, &http.Transport{HTTP2: pings}),
		"garbled HTTP/1.1":      postPayment(t, garbled.Client(), garbled.URL),
	})
}

func TestUnavailableIsRetriedIfHTTP2RequestWasNotProcessed(t *testing.T) {
	t.Parallel()
	wantStateAfterUnavailable(t, store.StateRetryable, map[string]error{
		"refused":              errorAfterFrames(t, resetStream(refusedStream)),
		"graceful GOAWAY":      errorAfterFrames(t, goAway(0, noError)),
		"GOAWAY with an error": errorAfterFrames(t, goAway(0, internalError)),
		"marked NotCommitted":  dedupe.NotCommitted(errorAfterFrames(t, resetStream(internalError))),
		// These errors depend on races in the client's connection pool, so a server cannot cause them reliably.
		"no connection":   errors.New("http2: no cached connection was available"),
		"unusable":        errors.New("http2: client conn not usable"),
		"not established": errors.New("http2: client conn could not be established"),
	})
}

func TestUnavailableIsNotRetriedAfterAGarbledBody(t *testing.T) {
	t.Parallel()
	const chunked = "Transfer-Encoding: chunked\r\n\r\n"
	causes := map[string]error{}
	for name, rest := range map[string]string{
		"cut before the trailer": chunked + "0\r\n",
		"cut in the trailer":     chunked + "0\r\nA: b",
		"invalid trailer":        chunked + "0\r\npaid\r\n\r\n",
		"overlong chunk length":  chunked + strings.Repeat("0", 5000),
		"overlong chunk":         chunked + "1\r\npaid\r\n",
		"invalid chunk length":   chunked + "paid\r\n",
		"invalid gzip":           "Content-Encoding: gzip\r\n\r\nnot compressed",
	} {
		bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\n"+rest)
				_ = conn.Close()
			}
		}))
		causes[name] = postPayment(t, bank.Client(), bank.URL)
		bank.Close()
	}
	wantStateAfterUnavailable(t, store.StateUnknown, causes)
}
