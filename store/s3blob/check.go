package s3blob

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/store"
)

// The store saves large handler results as S3 objects (blobs) and relies on a lifecycle rule to delete them. A blob
// must remain readable for the whole deduplication window, because a duplicate request can ask for the result for as
// long as its key is remembered.

// Check verifies the bucket's lifecycle rules and lists all problems in one error. It makes one S3 call, which needs
// s3:GetLifecycleConfiguration.
//
// The error wraps [store.ErrMisconfigured] if blobs would be deleted too early or moved to an archive storage class
// where they cannot be read. It wraps [ErrNeverDeleted] if the only problem is that expired blobs are never deleted,
// which does not put results at risk. Check does not cover the archive tiers of S3 Intelligent-Tiering, which are a
// separate bucket setting.
func (s *Store) Check(ctx context.Context) error {
	var rules []types.LifecycleRule
	err := s.call(ctx, func(ctx context.Context) error {
		out, err := s.client.GetBucketLifecycleConfiguration(ctx, &s3.GetBucketLifecycleConfigurationInput{
			Bucket: &s.bucket, ExpectedBucketOwner: s.expectedBucketOwner(),
		})
		if err == nil {
			rules = out.Rules
		}
		return err
	})
	if apiErr, ok := errors.AsType[smithy.APIError](err); ok && apiErr.ErrorCode() == "NoSuchLifecycleConfiguration" {
		err = nil
	}
	if err == nil {
		err = s.checkLifecycleRules(rules)
	}
	if err != nil {
		return s.wrapError("check", err)
	}
	return nil
}

// ErrNeverDeleted is returned by [Store.Check] if no lifecycle rule deletes the bucket's expired blobs.
var ErrNeverDeleted = errors.New("no lifecycle rule deletes expired blobs")

// checkLifecycleRules validates rules and returns the errors documented on [Store.Check].
func (s *Store) checkLifecycleRules(rules []types.LifecycleRule) error {
	var problems []string
	deletes := false
	for _, r := range rules {
		if r.Status != types.ExpirationStatusEnabled {
			continue
		}
		early, cleansUp := s.checkExpiration(r)
		problems = append(problems, early...)
		problems = append(problems, s.checkTransitions(r)...)
		deletes = deletes || cleansUp
	}
	switch {
	case len(problems) > 0:
		return fmt.Errorf("%w: the bucket's lifecycle rules are unsafe:\n\t%s",
			store.ErrMisconfigured, strings.Join(problems, "\n\t"))
	case !deletes:
		return fmt.Errorf("%w: add one with the prefix %s and an Expiration of %d days, "+
			"as shown in the s3blob documentation", ErrNeverDeleted, s.expiringPrefix(), s.daysToKeep())
	}
	return nil
}

// checkExpiration returns a problem for each prefix whose blobs r would delete too early. cleansUp reports whether r
// deletes all expired blobs.
func (s *Store) checkExpiration(r types.LifecycleRule) (problems []string, cleansUp bool) {
	if r.Expiration == nil || r.Expiration.Days == nil && r.Expiration.Date == nil {
		return nil, false
	}
	name := aws.ToString(r.ID)
	prefix := rulePrefix(r)
	days := aws.ToInt32(r.Expiration.Days)
	if prefixesOverlap(prefix, s.permanentPrefix()) {
		problems = append(problems, fmt.Sprintf(
			"the rule %q deletes objects under %s, which must be kept forever: narrow its prefix to %s",
			name, s.permanentPrefix(), s.expiringPrefix()))
	}
	if !prefixesOverlap(prefix, s.expiringPrefix()) {
		return problems, false
	}
	if int(days) < s.daysToKeep() { // days is 0 if the rule specifies a date instead
		problems = append(problems, fmt.Sprintf(
			"the rule %q deletes objects under %s after %d days, but they must be kept %d days for a window of %v",
			name, s.expiringPrefix(), days, s.daysToKeep(), s.cfg.Window))
	}
	return problems, filtersByPrefixOnly(r) && strings.HasPrefix(s.expiringPrefix(), prefix)
}

// checkTransitions returns a problem for each transition in r that would move unexpired blobs to a storage class from
// which they must be restored before they can be read.
func (s *Store) checkTransitions(r types.LifecycleRule) (problems []string) {
	prefix := rulePrefix(r)
	for _, t := range r.Transitions {
		if t.StorageClass != types.TransitionStorageClassGlacier &&
			t.StorageClass != types.TransitionStorageClassDeepArchive {
			continue
		}
		var movedPrefix string
		switch {
		case prefixesOverlap(prefix, s.permanentPrefix()):
			movedPrefix = s.permanentPrefix()
		case prefixesOverlap(prefix, s.expiringPrefix()) && int(aws.ToInt32(t.Days)) < s.daysToKeep():
			// A transition on a fixed date also matches, because its Days is unset.
			movedPrefix = s.expiringPrefix()
		default:
			continue
		}
		problems = append(problems, fmt.Sprintf(
			"the rule %q moves objects under %s to %s, where results cannot be read: narrow its prefix, or move them "+
				"to GLACIER_IR or STANDARD_IA", aws.ToString(r.ID), movedPrefix, t.StorageClass))
	}
	return problems
}

// daysToKeep returns the number of days for which S3 must keep an object. It adds a margin to the window because a blob
// expires one day after its window ends and S3 counts in whole days.
func (s *Store) daysToKeep() int {
	const spareDays = 2
	return int((s.cfg.Window+day-1)/day) + spareDays
}

// prefixesOverlap reports whether an object can be under both prefixes. A rule that also filters by tag or size still
// counts, because the store cannot tell which objects match.
func prefixesOverlap(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

func rulePrefix(r types.LifecycleRule) string {
	switch f := r.Filter; {
	case f == nil:
		return aws.ToString(r.Prefix) //nolint:staticcheck // legacy rules use the deprecated field
	case f.And != nil:
		return aws.ToString(f.And.Prefix)
	default:
		return aws.ToString(f.Prefix)
	}
}

func filtersByPrefixOnly(r types.LifecycleRule) bool {
	f := r.Filter
	return f == nil || f.And == nil && f.Tag == nil && f.ObjectSizeGreaterThan == nil && f.ObjectSizeLessThan == nil
}
