// Package testkit holds the harnesses and fakes that claimonce's own tests share, one in each subdirectory.
//
// Unlike the rest of internal, some of them import the public packages that they drive. They live here because the
// tests of every layer need them, and any other directory that all those tests can import is open to users too.
package testkit
