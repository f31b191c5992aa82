package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// rules are the consumer's settings that decide whether a message runs.
type rules struct {
	scope      *scope
	tenantFrom string
	key, old   string
	created    string
	characters string
	window     span
}

func (r *rules) flags(a *app, cmd *cobra.Command) {
	r.scope = a.scopeFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&r.tenantFrom, "tenant-attribute", "",
		"`name` of the attribute that holds the tenant, if the consumer takes it from there")
	f.StringVar(&r.key, "key-attribute", queue.DefaultKeyAttribute,
		"`name` of the attribute that holds the key, as the consumer has it")
	f.StringVar(&r.old, "old-key-attribute", "", "`name` of the consumer's older key attribute, if any")
	f.StringVar(&r.created, "created-at-attribute", queue.DefaultCreatedAtAttribute,
		"`name` of the attribute with the operation's time")
	f.StringVar(&r.characters, "key-characters", "",
		"`characters` that the consumer allows in keys beside A-Z a-z 0-9 . : _ -")
	f.Var(&r.window, "window", "the consumer's window, if it is not the default of its queue or topic")
}

// consumer builds a consumer that only answers questions and never runs.
func (r *rules) consumer(home queue.Source, store dedupe.Store) (*consumer.Consumer, error) {
	return r.with(home, store, dedupe.Config{})
}

// with is consumer with more ledger settings.
func (r *rules) with(home queue.Source, store dedupe.Store, ledger dedupe.Config) (*consumer.Consumer, error) {
	ledger.Window, ledger.KeyCharacters = time.Duration(r.window), r.characters
	cfg := consumer.Config{
		OnAbandoned: dedupe.Reconcile, KeyAttribute: r.key,
		Ledger:   ledger,
		Advanced: consumer.Advanced{OldKeyAttribute: r.old, CreatedAtAttribute: r.created},
	}
	switch {
	case r.tenantFrom != "":
		cfg.Tenant = consumer.TenantAttribute(r.tenantFrom)
	case r.scope.tenant != "":
		cfg.Tenant = consumer.FixedTenant(r.scope.tenant)
	}
	never := func(context.Context, *dedupe.Operation, *queue.Message) (dedupe.Result, error) {
		return dedupe.Result{}, nil
	}
	return consumer.New(r.scope.operation, home, store, consumer.Raw(never), cfg)
}
