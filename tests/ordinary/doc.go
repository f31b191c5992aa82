// Package ordinary runs widely used HTTP clients inside a step, the way their own documentation shows, under every
// recovery. Each must either work or fail with an error whose advice works, so a new safety rule cannot break a correct
// program unnoticed.
//
// The tests need the build tag "long", because compiling the clients would slow down the gate.
package ordinary
