package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
)

// aHash is what logs call key_hash.
var aHash = regexp.MustCompile(`^[0-9a-f]{16}$`)

// A scope is the tenant and operation given by flags.
type scope struct{ tenant, operation string }

func (a *app) scopeFlags(cmd *cobra.Command) *scope {
	s := &scope{}
	cmd.Flags().StringVarP(&s.operation, "operation", "o", a.env("CLAIMONCE_OPERATION"),
		"`name` of the operation, as the consumer has it; CLAIMONCE_OPERATION sets a default")
	cmd.Flags().StringVarP(&s.tenant, "tenant", "t", a.env("CLAIMONCE_TENANT"),
		"`name` of the tenant, if there are several; CLAIMONCE_TENANT sets a default")
	return s
}

// key parses a whole id, or a bare key whose scope is in the flags.
func (s *scope) key(cmd *cobra.Command, arg string) (dedupe.Key, error) {
	whole, err := dedupe.ParseStoreID(arg)
	named := cmd.Flags().Changed("operation") || cmd.Flags().Changed("tenant")
	switch {
	case err == nil && !named:
		return whole, nil
	case s.operation == "" && aHash.MatchString(arg):
		return dedupe.Key{}, usage("the key %[1]q needs an operation: "+
			"add --operation (and --tenant), or write %[2]s%[1]s if it is a key's hash out of a log", arg, hashPrefix)
	case s.operation == "":
		return dedupe.Key{}, usage("the key %q needs an operation: "+
			"add --operation with the name given to consumer.New (and --tenant, if you use tenants), "+
			"or copy the whole id from \"claimonce list\"", arg)
	}
	return dedupe.Key{Tenant: s.tenant, Operation: s.operation, ID: arg}, nil
}

// has reports whether a key matches the parts of the scope that are set.
func (s *scope) has(k dedupe.Key) bool {
	return (s.operation == "" || k.Operation == s.operation) && (s.tenant == "" || k.Tenant == s.tenant)
}

func oneKey(_ *cobra.Command, args []string) error {
	if len(args) != 1 || strings.TrimSpace(args[0]) == "" {
		return usage("name one operation by its key; \"claimonce list --attention\" shows those that need a person")
	}
	return nil
}

func noKey(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return usage("%s takes flags alone, and no %q", cmd.CommandPath(), args[0])
	}
	return nil
}

// completeKey offers the keys on the attention list to the shell.
func (a *app) completeKey(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), 3*time.Second)
	defer cancel()
	ledger, err := a.ledger(ctx, nil)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	found, _ := attentionList(ctx, ledger, &scope{}) // some are better than none
	ids := make([]string, 0, len(found))
	for _, rec := range found {
		if id := rec.Key.StoreID(); harmless(id) == id {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids, cobra.ShellCompDirectiveNoFileComp
}
