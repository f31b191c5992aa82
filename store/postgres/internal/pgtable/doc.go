// Package pgtable contains the code shared by the PostgreSQL record and audit tables: migrations, schema checks,
// waiting for replication, and deleting expired rows.
package pgtable
