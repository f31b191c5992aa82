package ddbd

import (
	"cmp"
	"iter"
	"math/bits"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

// rowKey orders the rows of a table or index the way a Scan on AWS returns them: by the hash of the partition key, then
// by sort key within a partition. tiebreaker distinguishes index rows with equal keys.
type rowKey struct {
	hash                   uint64
	part, sort, tiebreaker string
}

func newRowKey(part, sort, tie string) rowKey {
	return rowKey{hash: hashPartitionKey(part), part: part, sort: sort, tiebreaker: tie}
}

// hashPartitionKey computes FNV-1a followed by a mixing step. The top bits select the bucket and scan segment, and FNV
// alone distributes those bits poorly for short keys.
func hashPartitionKey(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

func (k rowKey) compare(o rowKey) int {
	return cmp.Or(
		cmp.Compare(k.hash, o.hash),
		strings.Compare(k.part, o.part),
		strings.Compare(k.sort, o.sort),
		strings.Compare(k.tiebreaker, o.tiebreaker),
	)
}

// scanSegment returns the parallel-scan segment that the row belongs to.
func (k rowKey) scanSegment(total int) int {
	hi, _ := bits.Mul64(k.hash, uint64(total))
	return int(hi)
}

type row struct {
	key  rowKey
	item attr.Item
}

const bucketBits = 10

// sortedRows is an ordered collection of rows. It is split into sorted buckets by the top bits of the hash, so that an
// insert shifts only a few rows while a scan still visits all rows in order.
type sortedRows struct {
	buckets [1 << bucketBits][]row
	count   int
	bytes   int
}

func (k rowKey) bucket() int { return int(k.hash >> (64 - bucketBits)) }

func (r *sortedRows) find(k rowKey) (bucket *[]row, at int, found bool) {
	bucket = &r.buckets[k.bucket()]
	at, found = slices.BinarySearchFunc(*bucket, k, func(r row, k rowKey) int { return r.key.compare(k) })
	return bucket, at, found
}

// get returns the item stored under k, or nil if there is none.
func (r *sortedRows) get(k rowKey) attr.Item {
	if bucket, at, found := r.find(k); found {
		return (*bucket)[at].item
	}
	return nil
}

// put stores item under k, or deletes the row if item is nil.
func (r *sortedRows) put(k rowKey, item attr.Item) {
	bucket, at, found := r.find(k)
	if found {
		r.count--
		r.bytes -= (*bucket)[at].item.BilledBytes()
	}
	switch {
	case item == nil && found:
		*bucket = slices.Delete(*bucket, at, at+1)
	case item == nil:
		return
	case found:
		(*bucket)[at].item = item
	default:
		*bucket = slices.Insert(*bucket, at, row{k, item})
	}
	if item != nil {
		r.count++
		r.bytes += item.BilledBytes()
	}
}

// ascendFrom yields all rows at or after k in order.
func (r *sortedRows) ascendFrom(k rowKey) iter.Seq[row] {
	return func(yield func(row) bool) {
		_, at, _ := r.find(k)
		for i, bucket := range r.buckets[k.bucket():] {
			if i > 0 {
				at = 0
			}
			for _, row := range bucket[at:] {
				if !yield(row) {
					return
				}
			}
		}
	}
}

// descendFrom yields all rows at or before k in descending order.
func (r *sortedRows) descendFrom(k rowKey) iter.Seq[row] {
	return func(yield func(row) bool) {
		_, at, found := r.find(k)
		if found {
			at++
		}
		for b := k.bucket(); b >= 0; b-- {
			bucket := r.buckets[b]
			if b != k.bucket() {
				at = len(bucket)
			}
			for i := at - 1; i >= 0; i-- {
				if !yield(bucket[i]) {
					return
				}
			}
		}
	}
}
