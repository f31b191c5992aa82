package main

import (
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// demoConfig makes the worker recover within seconds. Don't copy it: with a real bank, these timings would pay twice.
func demoConfig(b bank) consumer.Config {
	cfg := config(b, 2*time.Second)
	cfg.Recovery = cfg.Recovery.WithMaxSearchLag(0) // Unlike a real bank's search, the fake one never lags.
	cfg.Dedupe = dedupe.Config{Lease: 5 * time.Second, MaxClockSkew: 2 * time.Second}
	cfg.Reconciler = reconcile.Config{LookupTimeout: 2 * time.Second, ScanInterval: 5 * time.Second}
	return cfg
}
