// Package pgtable holds what the PostgreSQL tables of records and of audit entries share.
package pgtable
