//go:build !proof

package versions_test

import model "github.com/claimonce/claimonce/proof/modelcheck/versions"

// worlds are what go test tries.
func worlds() map[string]model.World {
	return map[string]model.World{
		"two attempts": {Versions: growing(), Attempts: 2, Voids: 1},
		"reworked steps": {Attempts: 3, Versions: []model.Version{
			version(model.SameKey, model.Call), version(model.SameKey, model.OneStep),
			version(model.SameKey, model.Renamed), version(model.SameKey, model.BookFirst),
			version(model.LookUp, model.BookFirst),
		}},
		"two consumers": {
			Versions: consumers(version(model.LookUp, model.Call), version(model.Void, model.Call)),
			Attempts: 3, Voids: 1,
		},
	}
}
