// Package s3blob keeps large results in S3 or an S3-compatible service.
//
//	storage, err := results.New(results.Config{Blobs: s3blob.Bucket("results", s3blob.Config{Owner: account})})
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Expiry
//
// The store deletes nothing, so give the bucket a lifecycle rule. For the default prefix and the default window of 29
// days, pass this one to aws s3api put-bucket-lifecycle-configuration:
//
//	{"Rules": [{
//		"ID": "claimonce", "Status": "Enabled",
//		"Filter": {"Prefix": "claimonce/expires/"}, "Expiration": {"Days": 31}
//	}]}
//
// Days must be the longest window or key TTL of any operation that uses the bucket, plus two. In a versioned bucket,
// add NoncurrentVersionExpiration, or no space is ever freed.
//
// No rule may cover claimonce/keep/, which holds the blobs that never expire. And none may move blobs to GLACIER,
// DEEP_ARCHIVE or an archive tier of Intelligent-Tiering, where they cannot be read. [Store.Check] verifies the rules.
//
// # Costs
//
// A large result costs one PutObject, and one GetObject for each duplicate that asks for it. Reading a blob that is
// kept forever or is gone takes one extra GetObject.
//
// # Permissions
//
// The store needs s3:PutObject and s3:GetObject on the objects. It also needs s3:ListBucket on the bucket, or S3
// returns AccessDenied for missing objects. Check needs s3:GetLifecycleConfiguration.
package s3blob
