// Package fileblob keeps large results as files in a folder, as a [results.BlobStore].
//
// It is for one machine, or for several that share one file system on which renaming is atomic: a worker on another machine would not
// find what a duplicate asks for. Use store/s3blob otherwise.
//
// A blob is a file of its own under its id, readable by its owner alone, with a header of 16 bytes that says until when it is kept. Nothing
// is deleted but by [Store.Purge], which a worker calls once a day or so.
package fileblob
