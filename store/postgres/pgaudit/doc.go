// Package pgaudit keeps an audit trail in PostgreSQL.
//
//	trail, err := audit.New(pgaudit.New(pool), audit.Config{})
//
// Create and upgrade the claimonce_audit table with [Migrate], with "claimonce table create", or by passing
// [Migrations] to your own migration tool. The connection's search_path determines which schema the table is in.
//
// Writers need only the INSERT privilege, which does not let them change or delete entries. To also prevent a worker
// from forging an operator's decision, omit the operator column from its grant:
//
//	GRANT INSERT (time, id, key_hash, event, outcome, entry) ON claimonce_audit TO worker
//
// Entries are kept forever unless a process runs [Table.RunSweeper]. Each database call times out after 10 s.
//
// This package's API is not promised: any release may change it.
package pgaudit
