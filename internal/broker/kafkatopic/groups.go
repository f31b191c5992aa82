package kafkatopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A Reader is a consumer group that has committed offsets on a topic.
type Reader struct {
	Group   string
	Offsets map[int32]int64 // the committed offset of each partition that has one
}

// ListReaders returns the readers of each topic, sorted by group.
//
// The result may be incomplete even without an error, because a broker silently omits the groups that the user may not
// describe, unless the user has DESCRIBE on the cluster. If there is an error, the result still holds the readers that
// were found. Use [IsDenied] to tell a missing permission from a failure.
func ListReaders(ctx context.Context, client *kgo.Client, topics ...string) (map[string][]Reader, error) {
	admin := kadm.NewClient(client)
	groups, err := admin.ListGroups(ctx)
	if err != nil {
		err = fmt.Errorf("list the consumer groups: %w", err)
	}
	readers := map[string][]Reader{}
	for group, commits := range admin.FetchManyOffsets(ctx, groups.Groups()...) {
		// A group is not found if it was deleted in the meantime, or if it is not a consumer group.
		failure := cmp.Or(commits.Err, commits.Fetched.Error())
		if failure != nil && !errors.Is(failure, kerr.GroupIDNotFound) && (err == nil || IsDenied(err)) {
			err = fmt.Errorf("read the offsets of the group %s: %w", group, failure)
		}
		for _, topic := range topics {
			if offsets := committedOffsets(commits.Fetched[topic]); len(offsets) > 0 {
				readers[topic] = append(readers[topic], Reader{Group: group, Offsets: offsets})
			}
		}
	}
	for _, list := range readers {
		slices.SortFunc(list, func(a, b Reader) int { return strings.Compare(a.Group, b.Group) })
	}
	return readers, err
}

// FetchCommits returns a group's committed offsets, which are empty if the group does not exist. A broker silently
// omits the topics that the user may not describe.
func FetchCommits(ctx context.Context, client *kgo.Client, group string) (kadm.Offsets, error) {
	fetched, err := kadm.NewClient(client).FetchOffsets(ctx, group)
	if err = cmp.Or(err, fetched.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, fmt.Errorf("read the offsets of the group %s: %w", group, err)
	}
	fetched.KeepFunc(func(commit kadm.OffsetResponse) bool { return commit.At >= 0 })
	return fetched.Offsets(), nil
}

func committedOffsets(commits map[int32]kadm.OffsetResponse) map[int32]int64 {
	offsets := map[int32]int64{}
	for partition, commit := range commits {
		if commit.Err == nil && commit.At >= 0 {
			offsets[partition] = commit.At
		}
	}
	return offsets
}

// IsDenied reports whether err means that the user lacks a permission, so that a retry would fail in the same way.
func IsDenied(err error) bool {
	return errors.Is(err, kerr.ClusterAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) ||
		errors.Is(err, kerr.TopicAuthorizationFailed)
}
