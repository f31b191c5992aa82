// Package attr implements DynamoDB attribute values, including JSON encoding, exact decimal numbers, size calculation,
// comparison and key encoding. Values and items are immutable once built, so readers need no lock. To modify one, clone
// it first.
package attr
