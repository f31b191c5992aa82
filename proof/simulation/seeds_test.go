//go:build !proof

package simulation_test

const defaultSeeds, defaultMixes = 18, 4
