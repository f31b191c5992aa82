// Package style checks those rules of CONTRIBUTING.md that no linter knows.
package style
