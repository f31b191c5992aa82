// Package expr parses and evaluates DynamoDB expressions: conditions, filters, key conditions, updates and projections.
// The parser checks everything that DynamoDB checks before reading an item (syntax, placeholders, reserved words and
// operand types) and returns the same error messages. The grammar is described at
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/Expressions.html
package expr
