// Package partiql parses DynamoDB's PartiQL statements on one item: SELECT, INSERT, UPDATE and DELETE, with parameters.
// It builds the conditions and updates of package expr, so the same code evaluates both languages.
//
// The grammar follows https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/ql-reference.statements.html and
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/ql-functions.html. Anything else, such as
// attribute_not_exists or if_not_exists, is refused, so that tests do not pass with statements that fail on AWS. There
// is one exception: the parser has no reserved words, so it may accept an unquoted name that AWS refuses.
package partiql
