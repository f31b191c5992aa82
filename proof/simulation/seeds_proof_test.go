//go:build proof

package simulation_test

const defaultSeeds, defaultMixes = 2000, 100
