// Package pgaudit keeps an audit trail in PostgreSQL.
//
//	trail, err := audit.New(pgaudit.New(pool), audit.Config{})
//
// Create and upgrade the table claimonce_audit with [Migrate], with "claimonce table create", or with [Migrations] in
// your own tool. The connection's search_path chooses its schema.
//
// Writers need only the privilege INSERT, so they cannot change or delete entries. Leave the column operator out of a
// worker's privilege, and it cannot forge an operator's decision either:
//
//	GRANT INSERT (time, id, key_hash, event, outcome, entry) ON claimonce_audit TO worker
//
// Entries stay forever, unless a process runs [Table.RunSweeper]. Each call has a timeout of 10 s.
//
// This package's API is not promised: any release may change it.
package pgaudit
