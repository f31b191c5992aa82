// Package s3blob keeps large results in S3 or an S3-compatible service.
//
//	storage, err := results.New(results.Config{Blobs: s3blob.Bucket("results", s3blob.Config{Owner: account})})
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Expiry
//
// The store never deletes objects, so add a lifecycle rule to the bucket. If you use the default prefix and the default
// window of 29 days, pass this configuration to aws s3api put-bucket-lifecycle-configuration:
//
//	{"Rules": [{
//		"ID": "claimonce", "Status": "Enabled",
//		"Filter": {"Prefix": "claimonce/expires/"}, "Expiration": {"Days": 31}
//	}]}
//
// That command replaces all of the bucket's lifecycle rules, so include any existing rules in the configuration.
//
// Set Days to two more than the longest window or key TTL of any operation that uses the bucket. In a versioned bucket,
// also add NoncurrentVersionExpiration, or the space is never freed.
//
// Rules must not delete anything under claimonce/keep/, which holds the blobs that never expire. They also must not
// move blobs to GLACIER, DEEP_ARCHIVE or an archive tier of Intelligent-Tiering, where the blobs cannot be read.
// [Store.Check] verifies the lifecycle rules.
//
// # Costs
//
// A large result costs one PutObject, plus one GetObject for each duplicate request that reads it. Reading a blob that
// never expires or no longer exists takes one extra GetObject.
//
// # Permissions
//
// The store needs s3:PutObject and s3:GetObject on the objects. It also needs s3:ListBucket on the bucket, or S3
// returns AccessDenied for missing objects. Check needs s3:GetLifecycleConfiguration.
package s3blob
