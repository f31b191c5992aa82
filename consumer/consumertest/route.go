package consumertest

import (
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// only leaves out the routes of other operations. The consumer's Ledger is then that of the remaining route.
func only(operation string, cfg consumer.Config) consumer.Config {
	for _, r := range cfg.Routes {
		if r.Operation == operation {
			cfg.Routes = []consumer.Route{r}
		}
	}
	return cfg
}

// recoveryOf returns the recovery of one of the config's operations.
func recoveryOf(operation string, cfg consumer.Config) dedupe.Recovery {
	if len(cfg.Routes) == 0 {
		return cfg.Recovery
	}
	return only(operation, cfg).Routes[0].Recovery
}
