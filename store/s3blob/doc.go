// Package s3blob keeps large results in an S3 bucket, or in one of a service with S3's API, as a [results.BlobStore].
//
// # Expiry
//
// The store deletes nothing. S3 does, by a life-cycle rule that whoever owns the bucket sets, once: objects under the prefix expires/ of
// [Config.Prefix] are to expire some days after they were written, as many as the longest window of any operation that uses the bucket,
// and two more. Blobs that are to stay for ever are written under keep/ beside it, which no rule may name. With the default prefix and
// a window of 15 days, this is the rule for aws s3api put-bucket-lifecycle-configuration:
//
//	{"Rules": [{"ID": "claimonce", "Status": "Enabled", "Filter": {"Prefix": "claimonce/expires/"}, "Expiration": {"Days": 17}}]}
//
// No rule may move blobs to GLACIER or DEEP_ARCHIVE, or an archive tier of Intelligent-Tiering, before they expire: nothing can be read there.
//
// [Store.Check] says whether the bucket has such rules. In a bucket with versions, add NoncurrentVersionExpiration, else nothing is ever freed.
//
// # Cost
//
// One PutObject for a large result; one GetObject for each duplicate that asks for it, and one more, which finds nothing, where it is kept
// for ever or is gone.
//
// # Permissions
//
// s3:PutObject and s3:GetObject on the objects and s3:ListBucket on the bucket, without which S3 answers AccessDenied for what is not
// there; s3:GetLifecycleConfiguration for Check.
package s3blob
