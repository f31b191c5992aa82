// Package s3blob is a [results.BlobStore] that keeps large results in S3 or an S3-compatible service.
//
//	storage, err := results.New(results.Config{Blobs: s3blob.Bucket("results", s3blob.Config{Owner: account})})
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Expiry
//
// The store deletes nothing, so give the bucket a lifecycle rule. It must expire objects under expires/ within
// [Config.Prefix] after the longest window of any operation that uses the bucket, plus two days. The window is how long
// an idempotency key is remembered, so a longer key TTL of dedupe.SameKey counts too. Blobs that stay forever, as with
// dedupe.Forever, are under keep/, which no rule may cover. For the default prefix and a 29-day window, pass this rule
// to aws s3api put-bucket-lifecycle-configuration:
//
//	{"Rules": [{
//		"ID": "claimonce", "Status": "Enabled",
//		"Filter": {"Prefix": "claimonce/expires/"}, "Expiration": {"Days": 31}
//	}]}
//
// No rule may move unexpired blobs to GLACIER, DEEP_ARCHIVE or an archive tier of Intelligent-Tiering, because they
// cannot be read there.
//
// [Store.Check] verifies the bucket's rules. In a versioned bucket, add NoncurrentVersionExpiration, or no space is
// ever freed.
//
// # Cost
//
// A large result costs one PutObject, and one GetObject for each duplicate that asks for it. Reading a blob that is
// kept forever or is gone takes one extra GetObject.
//
// # Permissions
//
// The store needs s3:PutObject and s3:GetObject on the objects. It also needs s3:ListBucket on the bucket, or S3
// returns AccessDenied for missing objects. Check needs s3:GetLifecycleConfiguration.
package s3blob
