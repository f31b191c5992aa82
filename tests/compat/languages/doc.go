// Package languages runs the producers of docs/keys.md, in Python and in Node, against a worker.
// It also follows the advice in the dead letter of each rejected message.
// Run it with: bash .ci/run ecosystem/clients
package languages
