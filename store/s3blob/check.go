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

// The store keeps handlers' large results as S3 objects (blobs), and relies on a lifecycle rule to delete them. A blob
// must stay readable for the whole window: the time for which its key is remembered, and a duplicate may ask for it.

// Check verifies the bucket's lifecycle rules and lists all problems in one error. It makes one call, which needs
// s3:GetLifecycleConfiguration.
//
// The error wraps [store.ErrMisconfigured] if blobs would be deleted too early or moved to an unreadable archive. It
// wraps [ErrNeverDeleted] if the only problem is that expired blobs stay; results are safe then. Check does not cover
// the archive tiers of S3 Intelligent-Tiering, which are a separate bucket setting.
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
	if coded, ok := errors.AsType[smithy.APIError](err); ok && coded.ErrorCode() == "NoSuchLifecycleConfiguration" {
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

// ErrNeverDeleted is returned by [Store.Check] if the bucket keeps expired blobs.
var ErrNeverDeleted = errors.New("no lifecycle rule deletes expired blobs")

// checkLifecycleRules returns the error of [Store.Check] for these rules.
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
		return fmt.Errorf("%w: it cannot be used as it is:\n\t%s",
			store.ErrMisconfigured, strings.Join(problems, "\n\t"))
	case !deletes:
		return fmt.Errorf("%w: set one with the prefix %s and Expiration of %d days, "+
			"as the documentation of s3blob shows", ErrNeverDeleted, s.expiringPrefix(), s.daysToKeep())
	}
	return nil
}

// checkExpiration lists the blobs that a rule would delete too early, and reports whether it deletes expired blobs.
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
	if int(days) < s.daysToKeep() { // a rule with a date has 0
		problems = append(problems, fmt.Sprintf(
			"the rule %q deletes objects under %s after %d days, which is too early: %d are needed for a window of %v",
			name, s.expiringPrefix(), days, s.daysToKeep(), s.cfg.Window))
	}
	return problems, filtersByPrefixOnly(r) && strings.HasPrefix(s.expiringPrefix(), prefix)
}

// checkTransitions lists a rule's moves of unexpired blobs to a storage class that needs a restore before reading.
func (s *Store) checkTransitions(r types.LifecycleRule) (problems []string) {
	prefix := rulePrefix(r)
	for _, t := range r.Transitions {
		if t.StorageClass != types.TransitionStorageClassGlacier &&
			t.StorageClass != types.TransitionStorageClassDeepArchive {
			continue
		}
		var under string
		switch {
		case prefixesOverlap(prefix, s.permanentPrefix()):
			under = s.permanentPrefix()
		case prefixesOverlap(prefix, s.expiringPrefix()) && int(aws.ToInt32(t.Days)) < s.daysToKeep(): // 0 for a date
			under = s.expiringPrefix()
		default:
			continue
		}
		problems = append(problems, fmt.Sprintf(
			"the rule %q moves objects under %s to %s, where no result can be read: narrow its prefix, or move them "+
				"to GLACIER_IR or STANDARD_IA", aws.ToString(r.ID), under, t.StorageClass))
	}
	return problems
}

// daysToKeep is how long S3 must keep an object. A blob expires one day after its window, and S3 counts whole days.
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
		return aws.ToString(r.Prefix) //nolint:staticcheck // old rules have it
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
