package s3blob

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/awsclient"
)

// Store keeps blobs in a bucket. It is safe for concurrent use.
type Store struct {
	connected *awsclient.Once
	client    *s3.Client // nil until connected
	bucket    string
	cfg       Config
}

// New returns a store for a bucket. It copies the client's options and leaves the client itself to the caller. The copy
// has an HTTP client that never returns a partial response. New makes no call; see [Store.Check].
func New(client *s3.Client, bucket string, cfg Config) (*Store, error) {
	s := &Store{bucket: bucket, cfg: cfg.withDefaults(), connected: awsclient.NewOnce(nil)}
	if err := s.use(client); err != nil {
		return nil, fmt.Errorf("s3blob: the store cannot be built: %w", err)
	}
	return s, nil
}

// use checks the settings, and keeps a copy of the client.
func (s *Store) use(client *s3.Client) error {
	err := s.cfg.validate()
	if client == nil {
		err = errors.Join(errors.New("the client is nil: make one with s3.NewFromConfig, or use Bucket"), err)
	} else if s.cfg.Owner == "" && client.Options().BaseEndpoint == nil {
		err = errors.Join(errors.New("set Config.Owner to the id of the AWS account that owns the bucket"), err)
	}
	if s.bucket == "" {
		err = errors.Join(errors.New("the bucket has no name"), err)
	}
	if err != nil {
		return err
	}
	s.client = s3.New(client.Options(), func(o *s3.Options) {
		o.HTTPClient = awsclient.WrapHTTP(o.HTTPClient)
		o.RetryMaxAttempts = maxAttempts
	})
	return nil
}

// owner is nil if Config.Owner is empty.
func (s *Store) owner() *string {
	if s.cfg.Owner == "" {
		return nil
	}
	return &s.cfg.Owner
}

// Put implements [results.BlobStore]: one PutObject, with a checksum that S3 verifies.
func (s *Store) Put(ctx context.Context, id string, data []byte, expires time.Time) error {
	in := &s3.PutObjectInput{
		Bucket: &s.bucket, Key: aws.String(s.object(id, !expires.IsZero())), Body: bytes.NewReader(data),
		ContentLength: aws.Int64(int64(len(data))), ContentType: aws.String("application/octet-stream"),
		ChecksumAlgorithm:   types.ChecksumAlgorithmSha256,
		ExpectedBucketOwner: s.owner(),
	}
	if s.cfg.KMSKey != "" {
		in.ServerSideEncryption, in.SSEKMSKeyId = types.ServerSideEncryptionAwsKms, &s.cfg.KMSKey
	}
	err := s.call(ctx, func(ctx context.Context) error {
		_, err := s.client.PutObject(ctx, in)
		return err
	})
	if err != nil {
		return s.failed("write to", err)
	}
	return nil
}

// Get implements [results.BlobStore]. It costs one GetObject, or two if the blob never expires or is gone.
func (s *Store) Get(ctx context.Context, id string) ([]byte, error) {
	data, err := s.get(ctx, s.object(id, true))
	if errors.Is(err, results.ErrNoBlob) {
		data, err = s.get(ctx, s.object(id, false))
	}
	if err != nil {
		return nil, s.failed("read from", err)
	}
	return data, nil
}

func (s *Store) get(ctx context.Context, object string) (data []byte, err error) {
	err = s.call(ctx, func(ctx context.Context) error {
		out, err := s.client.GetObject(ctx, &s3.GetObjectInput{
			Bucket: &s.bucket, ExpectedBucketOwner: s.owner(), Key: &object, ChecksumMode: types.ChecksumModeEnabled,
		})
		if err != nil {
			return err
		}
		data, err = io.ReadAll(out.Body)
		return errors.Join(err, out.Body.Close())
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}

// object returns a blob's S3 key. Expiring blobs have their own prefix, because life-cycle rules match prefixes.
func (s *Store) object(id string, expires bool) string {
	if expires {
		return s.expiring() + id
	}
	return s.keeping() + id
}

func (s *Store) expiring() string { return strings.TrimSuffix(s.cfg.Prefix, "/") + "/expires/" }
func (s *Store) keeping() string  { return strings.TrimSuffix(s.cfg.Prefix, "/") + "/keep/" }

func (s *Store) failed(what string, err error) error {
	return fmt.Errorf("s3blob: %s bucket %s: %w", what, s.bucket, err)
}
