// Package audittest provides the conformance tests that every audit table implementation must pass.
package audittest
