package awsclient_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// A slowServer takes a second to answer each request, over in-memory connections that it counts.
type slowServer struct{ dialed, open atomic.Int32 }

func (s *slowServer) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	s.dialed.Add(1)
	s.open.Add(1)
	go func() {
		defer s.open.Add(-1)
		for request := make([]byte, 4096); ; {
			if _, err := server.Read(request); err != nil {
				return
			}
			_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
			<-time.After(time.Second)
			_, _ = io.WriteString(server, "ok")
		}
	}()
	return client, nil
}

func (s *slowServer) wantConnections(t *testing.T, dialed, open int32) {
	t.Helper()
	synctest.Wait()
	if s.dialed.Load() != dialed || s.open.Load() != open {
		t.Errorf("got %d connections and %d open, want %d and %d", s.dialed.Load(), s.open.Load(), dialed, open)
	}
}

func callSlowServer(t *testing.T, client awsclient.BufferingHTTPClient) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://aws.invalid", nil)
	basetest.Must(t, err)
	resp, err := client.Do(req)
	basetest.Must(t, err)
	basetest.Must(t, resp.Body.Close())
}

func TestCloseIdleConnectionsLetsCallsFinishAndKeepsTheClientUsable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var server slowServer
		client := awsclient.NewBufferingHTTPClient(awshttp.NewBuildableClient().WithTransportOptions(
			func(transport *http.Transport) { transport.DialContext, transport.Proxy = server.dial, nil }))
		callSlowServer(t, client)
		server.wantConnections(t, 1, 1)

		time.AfterFunc(time.Second/2, client.CloseIdleConnections)
		callSlowServer(t, client)
		server.wantConnections(t, 1, 0)

		callSlowServer(t, client)
		server.wantConnections(t, 2, 1)
		client.CloseIdleConnections()
		server.wantConnections(t, 2, 0)
	})
}

func TestCloseIdleConnectionsLeavesTheApplicationsClientAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var server slowServer
		applications := &http.Client{Transport: &http.Transport{DialContext: server.dial}}
		defer applications.CloseIdleConnections()
		client := awsclient.NewBufferingHTTPClient(applications)
		callSlowServer(t, client)
		client.CloseIdleConnections()
		server.wantConnections(t, 1, 1)
	})
}
