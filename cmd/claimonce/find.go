package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/audit"
	auditdynamo "github.com/claimonce/claimonce/audit/dynamo"
	"github.com/claimonce/claimonce/dedupe"
)

// hashPrefix marks an argument as a key's hash, as logs and dead letters show it.
const hashPrefix = "hash:"

// find returns the key that an argument names, directly or by its hash.
func (a *app) find(cmd *cobra.Command, s *scope, arg string, scan bool) (dedupe.Key, error) {
	hash, ok := strings.CutPrefix(arg, hashPrefix)
	if !ok {
		return s.key(cmd, arg)
	}
	ctx := cmd.Context()
	ledger, err := a.ledger(ctx, nil)
	if err != nil {
		return dedupe.Key{}, err
	}
	found, err := attentionList(ctx, ledger, s)
	if err != nil {
		return dedupe.Key{}, err
	}
	for _, rec := range found {
		if rec.Key.Hash() == hash {
			return rec.Key, nil
		}
	}
	if !scan {
		return dedupe.Key{}, coded{
			exitNothing,
			fmt.Errorf("nothing that needs a person has the hash %s; "+
				"claimonce inspect %s --scan looks through the whole table", hash, arg),
		}
	}
	return a.search(ctx, hash)
}

func (a *app) search(ctx context.Context, hash string) (dedupe.Key, error) {
	store, err := a.store(ctx)
	if err != nil {
		return dedupe.Key{}, err
	}
	var found dedupe.Key
	err = (&journey{}).run(ctx, a, store, func(ctx context.Context, from string) (string, int, error) {
		page, err := store.Browse(ctx, dedupe.Browse{Page: from})
		for _, rec := range page.Records {
			if rec.Key.Hash() == hash {
				found = rec.Key
				return "", page.Read, err
			}
		}
		return page.Next, page.Read, err
	})
	if err == nil && found.ID == "" {
		err = coded{exitNothing, errNothing}
	}
	return found, err
}

// history is what the audit trail has of an operation.
func (a *app) history(ctx context.Context, table string, key dedupe.Key) ([]audit.Entry, error) {
	cfg, err := a.aws(ctx, "DYNAMODB")
	if err != nil {
		return nil, err
	}
	t, err := auditdynamo.New(dynamodb.NewFromConfig(cfg), table, auditdynamo.Config{})
	if err != nil {
		return nil, err
	}
	return t.History(ctx, key)
}
