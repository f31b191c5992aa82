package clients_test

import (
	"context"
	"io"
	"net/http"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// The core reads a private field of connect-go's errors, so this test needs the real client.
func TestOnlyAConnectServersRefusalCanDecline(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		protocol   connect.ClientOption
		status     int
		kind, body string
		want       store.State
	}{
		"a broken message":       {connect.WithGRPC(), 200, "application/grpc+proto", "\x00\x00\x00\x00\x01r", unknown},
		"a body of another type": {connect.WithProtoJSON(), 200, "application/json", "17", unknown},
		"the server's refusal": {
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
