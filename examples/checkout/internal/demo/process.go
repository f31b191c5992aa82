package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
)

var errCrashed = errors.New("ended by itself")

// A process is one part of the shop, which can be killed and started again. It is safe for concurrent use.
type process struct {
	settings childSettings
	crashed  func(error)
	address  atomic.Pointer[string] // the first word that the child printed; nil while it is down

	mu   sync.Mutex
	stop func() // nil while it is down
}

// start returns when the child is ready. The child outlives ctx.
func (p *process) start(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stop != nil {
		return nil
	}
	program, programErr := os.Executable()
	settings, settingsErr := json.Marshal(p.settings)
	ctx, kill := context.WithCancel(context.WithoutCancel(ctx))
	cmd := exec.CommandContext(ctx, program) //nolint:gosec // It is this program.
	cmd.Env, cmd.Stderr = append(os.Environ(), childVariable+"="+string(settings)), os.Stderr
	_, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(programErr, settingsErr, inErr, outErr, cmd.Start()); err != nil {
		kill()
		return err
	}
	var ended sync.WaitGroup
	ended.Go(func() {
		if err := cmd.Wait(); ctx.Err() == nil {
			p.crashed(fmt.Errorf("the %s %w: %v", p.settings.Part, errCrashed, err))
		}
	})
	p.stop = func() {
		kill()
		ended.Wait()
	}
	var address string
	if _, err := fmt.Fscanln(out, &address); err != nil {
		return fmt.Errorf("the %s did not start: %w", p.settings.Part, err)
	}
	p.address.Store(&address)
	return nil
}

// kill sends SIGKILL, and returns when the child is gone.
func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stop != nil {
		p.address.Store(nil)
		p.stop()
		p.stop = nil
	}
}

// ServeHTTP acts as a load balancer. 503 means that the child got nothing. After 502, it may have got the request.
func (p *process) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The server closes a request's body when the response begins. A proxy that still reads it drops the connection.
	body, err := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	address := p.address.Load()
	if address == nil || err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	proxy := httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", *address },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	proxy.ServeHTTP(w, r)
}
