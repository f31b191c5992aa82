package clients_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store"
)

// A grpcBank is a listener that tracks its most recent connection so that an RPC handler can close it.
type grpcBank struct {
	net.Listener

	conn     atomic.Pointer[net.Conn]
	payments atomic.Int32
}

func (b *grpcBank) Accept() (net.Conn, error) {
	c, err := b.Listener.Accept()
	b.conn.Store(&c)
	return c, err
}

// A method defines how a grpcBank responds after making a payment.
type method = func(b *grpcBank, s grpc.ServerStream) error

// newGRPCBank starts a gRPC bank and returns it with a function that calls its Pay method. The client accepts responses
// of at most 16 bytes.
func newGRPCBank(t *testing.T, afterPaying method, options ...grpc.DialOption) (*grpcBank, call) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &grpcBank{Listener: listener}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		if err := s.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		b.payments.Add(1)
		return afterPaying(b, s)
	}))
	go func() { _ = server.Serve(b) }()
	t.Cleanup(server.Stop)
	client, err := grpc.NewClient(listener.Addr().String(),
		append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return b, func(ctx context.Context) error {
		return client.Invoke(ctx, "/Bank/Pay", &emptypb.Empty{}, &emptypb.Empty{}, grpc.MaxCallRecvMsgSize(16))
	}
}

func TestAmbiguousGRPCErrorLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	classifiers := map[string]func(error) error{
		"Unavailable": dedupe.Unavailable, "NotCommitted": dedupe.NotCommitted, "Permanent": dedupe.Permanent,
		"RetryWithNewKey": dedupe.RetryWithNewKey,
		"%w":              func(err error) error { return dedupe.NotCommitted(fmt.Errorf("bank: %w", err)) },
		"%v":              func(err error) error { return dedupe.NotCommitted(errors.New("bank: " + err.Error())) },
		"a sentinel": func(err error) error {
			return dedupe.Unavailable(fmt.Errorf("%w: %s", errors.ErrUnsupported, err.Error()))
		},
		"errors.Join":    func(err error) error { return errors.Join(err, dedupe.Permanent(errors.New("no"))) },
		"provider.Error": func(err error) error { return provider.Error(t.Context(), nil, err) },
	}
	for name, afterPaying := range map[string]method{
		"the connection breaks":   func(b *grpcBank, _ grpc.ServerStream) error { return (*b.conn.Load()).Close() },
		"the method fails":        func(*grpcBank, grpc.ServerStream) error { return errors.New("no database") },
		"the response is missing": func(*grpcBank, grpc.ServerStream) error { return nil },
		"the response is too large": func(_ *grpcBank, s grpc.ServerStream) error {
			return s.SendMsg(wrapperspb.Bytes(make([]byte, 100)))
		},
	} {
		for how, classifier := range classifiers {
			t.Run(name+", "+how, func(t *testing.T) {
				t.Parallel()
				b, pay := newGRPCBank(t, afterPaying)
				got := guarded(t, func(ctx context.Context) error { return classifier(pay(ctx)) })
				if paid := b.payments.Load(); got != unknown || paid != 1 {
					t.Errorf("got %v after %d payments, want %v after 1", got, paid, unknown)
				}
			})
		}
	}
}

func TestOnlyGRPCRejectionCodesCanFailPermanently(t *testing.T) {
	t.Parallel()
	rejections := map[codes.Code]bool{
		codes.InvalidArgument: true, codes.NotFound: true, codes.AlreadyExists: true, codes.FailedPrecondition: true,
		codes.Aborted: true, codes.OutOfRange: true, codes.PermissionDenied: true, codes.Unauthenticated: true,
	}
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
		want := unknown
		if rejections[code] {
			want = store.StateFailed
		}
		_, pay := newGRPCBank(t, func(*grpcBank, grpc.ServerStream) error { return grpcstatus.Error(code, "no") })
		if got := guarded(t, func(ctx context.Context) error { return dedupe.Permanent(pay(ctx)) }); got != want {
			t.Errorf("%v: got %v, want %v", code, got, want)
		}
	}
}

// grpc-go reports a firewall's 403 as PermissionDenied, although the bank behind the firewall may have paid.
func TestFirewalls403LeavesAGRPCCallUnknown(t *testing.T) {
	t.Parallel()
	firewall := httptest.NewUnstartedServer(status(http.StatusForbidden))
	firewall.Config.Protocols = new(http.Protocols)
	firewall.Config.Protocols.SetUnencryptedHTTP2(true)
	firewall.Start()
	t.Cleanup(firewall.Close)
	client, err := grpc.NewClient(firewall.Listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	got := guarded(t, func(ctx context.Context) error {
		err = client.Invoke(ctx, "/Bank/Pay", &emptypb.Empty{}, &emptypb.Empty{})
		return dedupe.Unavailable(err)
	})
	if got != unknown || grpcstatus.Code(err) != codes.PermissionDenied {
		t.Errorf("got %v after %v, want %v after PermissionDenied", got, err, unknown)
	}
}

// grpc-go does not use net/http, so a step cannot block its retries. They must be disabled with grpc.WithDisableRetry.
func TestGRPCRetryPolicyMustBeTurnedOff(t *testing.T) {
	t.Parallel()
	policy := grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {
		"maxAttempts": 2, "initialBackoff": "0.001s", "maxBackoff": "0.001s", "backoffMultiplier": 1,
		"retryableStatusCodes": ["UNAVAILABLE"]}}]}`)
	fail := func(*grpcBank, grpc.ServerStream) error { return grpcstatus.Error(codes.Unavailable, "restarting") }
	for want, options := range map[int32][]grpc.DialOption{2: {policy}, 1: {policy, grpc.WithDisableRetry()}} {
		b, pay := newGRPCBank(t, fail, options...)
		guarded(t, pay)
		if paid := b.payments.Load(); paid != want {
			t.Errorf("got %d payments, want %d", paid, want)
		}
	}
}

// claimonce reads an unexported field of connect-go's errors, so this test needs the real client.
func TestOnlyConnectServerRejectionsCanFailPermanently(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		protocol   connect.ClientOption
		status     int
		kind, body string
		want       store.State
	}{
		"malformed message": {connect.WithGRPC(), 200, "application/grpc+proto", "\x00\x00\x00\x00\x01r", unknown},
		"wrong body type":   {connect.WithProtoJSON(), 200, "application/json", "17", unknown},
		"rejected by the server": {
			connect.WithProtoJSON(), 400, "application/json", `{"code": "invalid_argument"}`, store.StateFailed,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBank(t, 2, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", c.kind)
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			})
			type text = wrapperspb.StringValue
			client := connect.NewClient[text, text](b.Client(), b.URL+"/Bank/Pay", c.protocol)
			got := guarded(t, func(ctx context.Context) error {
				_, err := client.CallUnary(ctx, connect.NewRequest(wrapperspb.String("12.00")))
				if connect.CodeOf(err) != connect.CodeInvalidArgument {
					t.Errorf("got %v, want invalid_argument", err)
				}
				return dedupe.Permanent(err)
			})
			b.want(t, got, c.want, 1)
		})
	}
}
