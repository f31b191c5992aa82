// Package pgtest gives tests a real PostgreSQL server.
//
// The first call starts a server on a Unix socket, which all tests in the binary share. The server is stopped and its
// files are deleted when the binary exits, even if it is killed. Each call to [NewSchemaURL] creates an empty schema,
// so tests can run in parallel. The package avoids importing pgx to keep it out of this module's dependencies.
//
// The PostgreSQL binaries must be on the PATH or in Debian's default location. If they are missing, the test is
// skipped, or fails if CI=true. Give these tests the "integration" build tag and a path that contains "postgres", so
// that the "servers" CI job finds them.
package pgtest
