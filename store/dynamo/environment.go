package dynamo

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/awsclient"
	"github.com/claimonce/claimonce/store"
)

// Table returns a store for a table. It makes no call. The store reads the SDK's usual environment (profile, region,
// AWS_ENDPOINT_URL and so on) when it first needs it. For your own client or other settings, use [New].
//
// A consumer calls [Store.Check] at its start. Elsewhere, call it yourself to learn of a wrong set-up before the first
// request does. Either way, the error says what to do, and wraps [store.ErrSetup] if only a person can fix it.
func Table(name string) *Store {
	s := unconnected(name, Config{})
	s.connected = awsclient.NewOnce(s.connect)
	return s
}

var errNoName = errors.New("the table has no name")

func (s *Store) connect(ctx context.Context) error {
	env, _, err := awsclient.Load(ctx, "DYNAMODB")
	if err != nil && (ctx.Err() != nil || awsclient.Passing(err)) { // Neither needs a person.
		return err
	}
	if s.table == "" {
		err = errors.Join(errNoName, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", store.ErrSetup, err)
	}
	s.use(dynamodb.NewFromConfig(env))
	return nil
}
