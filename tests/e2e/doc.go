// Package e2e tests complete workers, using the real adapters and stores against in-process servers.
// Most tests run in a synctest bubble, so hours of outages, leases and redeliveries take no real time.
package e2e
