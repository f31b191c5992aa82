// Package fileblob keeps large results as files in a folder, as a [results.BlobStore].
//
// Use it on one machine, or on several that share a file system with atomic renames. Otherwise use store/s3blob,
// because a worker on another machine would not find a duplicate's result.
//
// Each blob is a file named by its id and readable only by its owner. A 16-byte header holds its expiry. Only
// [Store.Purge] deletes files, so call it about once a day.
package fileblob
