// Package languages runs the Python and Node producers from docs/messages.md against a worker.
// It also checks that the advice in each rejected message's dead letter works.
// Run it with: bash .ci/run ecosystem/clients
package languages
