package consumer

import (
	"cmp"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// Tenant says where a message's tenant comes from.
type Tenant struct {
	attribute, fixed string
	unnamed          bool
}

// TenantAttribute reads the tenant from an attribute or header, and dead-letters messages without it.
// Use it only with trusted producers: whoever sets the attribute reaches that tenant's keys.
func TenantAttribute(name string) Tenant { return Tenant{attribute: name, unnamed: name == ""} }

// FixedTenant gives all messages the same tenant, even those that name another.
// Keys must then be unique across all customers, or one customer's payment passes for a duplicate of another's.
func FixedTenant(tenant string) Tenant { return Tenant{fixed: tenant, unnamed: tenant == ""} }

func (t Tenant) read(m *queue.Message) (string, error) {
	if t.fixed != "" {
		return t.fixed, nil
	}
	tenant, _, err := attribute(m, cmp.Or(t.attribute, queue.DefaultTenantAttribute))
	switch {
	case err != nil:
		return "", err
	case tenant == "" && t.attribute != "":
		return "", noTenantError(lacks(m, t.attribute+", which names its tenant"))
	case tenant != "" && t.attribute == "": // One tenant's payment could pass for a duplicate of another's.
		return "", noTenantError(`the message names a tenant, but none is expected; set the worker's Tenant to ` +
			`TenantAttribute("Tenant"), and give claimonce the flag --tenant-attribute Tenant`)
	}
	return tenant, nil
}

// noTenantError matches ErrMissingKey, but its text does not send the reader looking for the key.
type noTenantError string

func (e noTenantError) Error() string { return string(e) }
func (e noTenantError) Unwrap() error { return dedupe.ErrMissingKey }
