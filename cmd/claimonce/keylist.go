package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/internal/keylist"
	"github.com/claimonce/claimonce/ops/operator"
)

// spellingFlags adds the flags of a command that reads a list of keys.
func spellingFlags(cmd *cobra.Command, o *keylist.Options) {
	f := cmd.Flags()
	f.StringVar(&o.Characters, "key-characters", "", "the worker's extra `characters` in keys from an attribute")
	f.BoolVar(&o.ExactTenants, "exact-tenants", false, "accept listed tenants that look misspelled")
}

func (a *app) readKeyList(file string, s operator.Scope, o keylist.Options) (entries []keylist.Entry, _ error) {
	o.Operation, o.Tenant = s.Operation, s.Tenant
	err := a.withFile(file, func(r io.Reader) (err error) {
		entries, err = keylist.Read(r, o)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the keys in %s: %w", file, err)
	}
	return entries, nil
}
