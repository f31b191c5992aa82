//go:build !proof

package simulation_test

const defaultSeeds = 18
