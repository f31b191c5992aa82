//go:build proof

package versions_test

import model "github.com/claimonce/claimonce/proof/modelcheck/versions"

// worlds are what make proof tries. All troubles with all versions would need too much time.
func worlds() map[string]model.World {
	return map[string]model.World{
		"any number of attempts": {Versions: reworked(), Voids: 1},
		"late reports":           {Versions: reworked(), Attempts: 3, Voids: 1, Late: true},
		"overrides":              {Versions: growing(), Attempts: 3, Voids: 1, Overrides: 1},
		"refusals":               {Versions: growing(), Attempts: 3, Voids: 1, Refusals: true, Exhausts: true},
		"keys that age":          {Versions: reworked(), Attempts: 3, Slow: true},
		"all troubles": {
			Versions: everyRecovery(model.Job, model.Call), Attempts: 3, Voids: 2, Overrides: 1,
			Late: true, Slow: true, Exhausts: true, Refusals: true,
		},
		"two consumers": {Versions: consumers(everyRecovery(model.Call)...), Voids: 1, Overrides: 1},
	}
}

// reworked adds the versions that rename or move a step.
func reworked() []model.Version {
	return append(growing(), everyRecovery(model.Renamed, model.BookFirst)...)
}
