package versions_test

import (
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	model "github.com/claimonce/claimonce/proof/modelcheck/versions"
)

func worlds() map[string]model.World { return basetest.Size(smallWorlds(), largeWorlds()) }

// smallWorlds are what go test tries.
func smallWorlds() map[string]model.World {
	return map[string]model.World{
		"two attempts": {Versions: growing(), Attempts: 2, Voids: 1},
		"ends": {Attempts: 3, Overrides: 1, Late: true, Versions: []model.Version{
			version(model.AtLeastOnce, model.Job), version(model.LookUp, model.TwoSteps),
		}},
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

// largeWorlds are what make proof tries. All troubles with all versions would need too much time.
func largeWorlds() map[string]model.World {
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
