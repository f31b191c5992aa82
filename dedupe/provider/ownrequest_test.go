package provider_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
)

// These tests check that a step's outcome depends only on the response to its own request, not on the response to a
// redirect or a read.

// underSameKey runs effect as a step with the SameKey recovery, which does not block a second request.
func underSameKey(t *testing.T, effect func(ctx context.Context) error) engine.RunResult {
	t.Helper()
	client := dedupetest.NewClient(t, dedupetest.NewMapStore(), dedupe.SameKey(24*time.Hour), dedupe.Config{})
	return dedupetest.ClaimAndRunHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
		_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
			return "id", effect(ctx)
		})
		return err
	})
}

// sdkCall imitates an SDK that hides the response and treats any status as a success.
func (b *bank) sdkCall(ctx context.Context, method, target string) error {
	req, err := http.NewRequestWithContext(ctx, method, b.URL+"/"+target, http.NoBody)
	if err != nil {
		return err
	}
	return b.send(req)
}

func (b *bank) send(req *http.Request) error {
	resp, err := b.Client().Do(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func wantRedirected(t *testing.T, r engine.RunResult) {
	t.Helper()
	if r.State == paid || !r.Record.HasUnknownOutcome() || r.Record.Reason != httpretryguard.ErrRedirected.Error() {
		t.Errorf("got %v (%s), want an unknown outcome with the full ErrRedirected text", r.State, r.Record.Reason)
	}
	if !strings.Contains(r.Record.Reason, "plain HTTP after HTTPS") {
		t.Errorf("got %q, want advice for a request that only looks like a redirect", r.Record.Reason)
	}
}

func TestSuccessAfterRedirectIsNotProofOfPayment(t *testing.T) {
	t.Parallel()
	for _, target := range []string{"301?/200", "302?/200", "303?/200", "302?/307?/200", "307?/302?/200"} {
		onBothProtocols(t, target, func(t *testing.T, b *bank) {
			wantRedirected(t, underSameKey(t, func(ctx context.Context) error { return b.pay(ctx, target) }))
			if err := b.pay(t.Context(), target); !errors.Is(err, httpretryguard.ErrRedirected) {
				t.Errorf("outside a step: got %v, want %v", err, httpretryguard.ErrRedirected)
			}
		})
	}
}

func TestStepNoticesARedirectThatAnSDKHides(t *testing.T) {
	t.Parallel()
	for _, method := range []string{http.MethodPost, http.MethodDelete, http.MethodGet} {
		onBothProtocols(t, method, func(t *testing.T, b *bank) {
			wantRedirected(t, underSameKey(t, func(ctx context.Context) error {
				return b.sdkCall(ctx, method, "302?/200")
			}))
			wantRedirected(t, underSameKey(t, func(ctx context.Context) error {
				return errors.Join(b.sdkCall(ctx, method, "302?/200"), b.sdkCall(ctx, http.MethodGet, "200"))
			}))
			statusPage := newBank(t, 1).URL + "/200"
			wantRedirected(t, underSameKey(t, func(ctx context.Context) error {
				return b.sdkCall(ctx, method, "302?"+statusPage)
			}))
		})
	}
}

func TestResponseToOwnRequestCompletesStep(t *testing.T) {
	t.Parallel()
	for name, effect := range map[string]func(context.Context, *bank) error{
		"a 308 repeats the request": func(ctx context.Context, b *bank) error { return b.pay(ctx, "308?/pay/200") },
		"a retry after a redirect": func(ctx context.Context, b *bank) error {
			return b.pay(ctx, "302?/503 pay/200")
		},
		"a redirected login": func(ctx context.Context, b *bank) error {
			return errors.Join(b.pay(provider.ReadOnly(ctx), "303?/200"), b.pay(ctx, "pay/200"))
		},
		"a redirected read": func(ctx context.Context, b *bank) error {
			return errors.Join(b.pay(ctx, "pay/200"), b.sdkCall(provider.ReadOnly(ctx), http.MethodGet, "302?/200"))
		},
		"a GET with an explicit Referer": func(ctx context.Context, b *bank) error {
			req, _ := http.NewRequestWithContext(ctx, http.MethodGet, b.URL+"/pay/200", http.NoBody)
			req.Header.Set("Referer", "https://shop.test")
			return b.send(req)
		},
		"a 307 repeats a body of unknown length": func(ctx context.Context, b *bank) error {
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, b.URL+"/307?/pay/200", http.NoBody)
			req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("4200")), nil }
			req.Body, _ = req.GetBody()
			return b.send(req)
		},
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			b.want(t, underSameKey(t, func(ctx context.Context) error { return effect(ctx, b) }).State, paid, 1)
		})
	}
}

func TestFailedReadAfterPaymentLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, effect := range map[string]func(context.Context, *bank) error{
		"the login for a retry fails": func(ctx context.Context, b *bank) error {
			readOnly := provider.ReadOnly(ctx)
			_ = b.pay(ctx, "pay/502")
			return dedupe.NotCommitted(b.pay(readOnly, "dead.test"))
		},
		"the login for a retry fails without making a request": func(ctx context.Context, b *bank) error {
			login := func(context.Context) error { return errors.New("the circuit breaker is open") }
			_ = b.pay(ctx, "pay/502")
			return dedupe.NotCommitted(login(provider.ReadOnly(ctx)))
		},
		"a read gets a 429": func(ctx context.Context, b *bank) error {
			_ = b.pay(ctx, "pay/202")
			resp, err := b.post(provider.ReadOnly(ctx), "429") //nolint:bodyclose // post closes the body.
			return provider.StatusError(ctx, resp.StatusCode, resp.Header, err)
		},
		"a read with another context gets a 400": func(ctx context.Context, b *bank) error {
			_ = b.pay(ctx, "pay/202")
			resp, err := b.post(t.Context(), "400") //nolint:bodyclose // post closes the body.
			return provider.Error(ctx, resp, err)
		},
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			b.want(t, inStep(t, func(ctx context.Context) error { return effect(ctx, b) }).State, inDoubt, 1)
		})
	}
}

// A false warning about a duplicate effect could lead an operator to reverse the only payment.
func TestReadAfterAPaymentIsNotLoggedAsASecondEffect(t *testing.T) {
	t.Parallel()
	b := newBank(t, 1)
	var log strings.Builder
	cfg := dedupe.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}
	client := dedupetest.NewClient(t, dedupetest.NewMapStore(), dedupe.AtMostOnce(), cfg)
	r := dedupetest.ClaimAndRunHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
		_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
			return "id", errors.Join(b.pay(ctx, "pay/202"), b.sdkCall(provider.ReadOnly(ctx), http.MethodGet, "200"))
		})
		return err
	})
	b.want(t, r.State, paid, 1)
	if log.Len() > 0 {
		t.Errorf("got %q, want no warning", log.String())
	}
}
