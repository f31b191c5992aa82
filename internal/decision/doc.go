// Package decision judges and writes a person's change to one record. Packages operator and oncall share it.
// Everything here is safe for concurrent use.
package decision
