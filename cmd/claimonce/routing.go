package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/ops/operator"
)

// routingFlags adds the flags that repeat the worker's routes. They take no lists, because a name may have a comma.
func (a *app) routingFlags(cmd *cobra.Command, r *operator.Routing) {
	if name := a.env("CLAIMONCE_OPERATION"); name != "" {
		r.Operations = []string{name}
	}
	r.Types = map[string]string{}
	f := cmd.Flags()
	f.VarP(&operations{names: &r.Operations}, "operation", "o",
		"`name` of the operation; repeat it for several (default $CLAIMONCE_OPERATION)")
	f.Var(messageTypes(r.Types), "type",
		"`type=operation` if a value of Operation-Name is not the operation's name")
	f.StringVar(&r.Untyped, "untyped", "", "`name` of the operation that takes messages without Operation-Name")
}

// operations is a flag that can be repeated. Its first use replaces the default, even with an empty name.
type operations struct {
	names *[]string
	given bool
}

// Set implements pflag.Value.
func (o *operations) Set(name string) error {
	if !o.given {
		*o.names = nil
	}
	o.given = true
	if name != "" && !slices.Contains(*o.names, name) {
		*o.names = append(*o.names, name)
	}
	return nil
}

// Type implements pflag.Value.
func (o *operations) Type() string { return "name" }

// String implements pflag.Value.
func (o *operations) String() string { return strings.Join(*o.names, ", ") }

// messageTypes is a flag that maps types to their operations.
type messageTypes map[string]string

// Set implements pflag.Value.
func (t messageTypes) Set(pair string) error {
	name, operation, _ := strings.Cut(pair, "=")
	switch {
	case name == "" || operation == "":
		return usage("write it as in order.refund=refund")
	case t[name] != "" && t[name] != operation:
		return usage("the type %q can ask for only one operation", name)
	}
	t[name] = operation
	return nil
}

// Type implements pflag.Value.
func (messageTypes) Type() string { return "pair" }

// String implements pflag.Value.
func (messageTypes) String() string { return "" }
