package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
)

// A postgresProxy forwards connections to PostgreSQL and injects faults into statements, including COMMIT.
type postgresProxy struct {
	listener net.Listener
	socket   string // path of the server's Unix socket
	faults   *faultPicker
}

func startPostgresProxy(ctx context.Context, socket string, faults *faultPicker) (*postgresProxy, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &postgresProxy{listener: l, socket: socket, faults: faults}
	go p.serve(ctx)
	return p, nil
}

// url returns the URL that workers connect to. It disables TLS because the proxy has to read the requests.
func (p *postgresProxy) url() string {
	return "postgres://postgres@" + p.listener.Addr().String() + "/postgres?sslmode=disable"
}

func (p *postgresProxy) serve(ctx context.Context) {
	for {
		client, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err == nil {
			go p.forward(ctx, client)
		}
	}
}

// forward serves one connection until either side or a fault closes it.
func (p *postgresProxy) forward(ctx context.Context, client net.Conn) {
	defer func() { _ = client.Close() }()
	var d net.Dialer
	server, err := d.DialContext(ctx, "unix", p.socket)
	if err != nil {
		return // The server is restarting.
	}
	defer func() { _ = server.Close() }()
	go func() {
		_, _ = io.Copy(client, server)
		_ = client.Close()
	}()
	buffer := make([]byte, 64<<10)
	for {
		n, err := client.Read(buffer)
		if err != nil {
			return
		}
		if executesStatement(buffer[:n]) && !p.injectFault(client) {
			return
		}
		if _, err := server.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// injectFault applies the fault for one statement, if any, and reports whether the server should still receive it.
func (p *postgresProxy) injectFault(client net.Conn) (deliver bool) {
	unsupported := []callFault{cut, throttled}
	switch p.faults.pick(unsupported...) {
	case unsent:
		return false
	case dropped:
		_ = client.Close()
	case late:
		_ = client.Close()
		sleep(lateCallDelay)
	case slow:
		sleep(slowCallDelay)
	case noFault, cut, throttled, callFaults:
	}
	return true
}

// executesStatement reports whether a request begins with a Bind message, or with a Query message other than pgx's
// ping. pgx sends each request in one write and then waits for the response, so a read normally returns one request.
// See https://www.postgresql.org/docs/current/protocol-message-formats.html.
func executesStatement(request []byte) bool {
	if bytes.HasPrefix(request, []byte("Q")) {
		return !bytes.Contains(request, []byte("-- ping"))
	}
	return bytes.HasPrefix(request, []byte("B"))
}
