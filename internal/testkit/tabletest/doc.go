// Package tabletest holds the tests that every table of audit entries must pass.
package tabletest
