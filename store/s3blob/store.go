package s3blob

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/idleconn"
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/store"
)

// Config holds the settings of a [Store]. Fields left at zero use their defaults.
type Config struct {
	// Owner prevents results from being written to someone else's bucket: S3 rejects every call if the bucket belongs
	// to a different account. Set it to your 12-digit AWS account ID. Required unless the client has a custom endpoint.
	//
	// See https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucket-owner-condition.html
	Owner string
	// Prefix separates the blobs from other objects in the bucket. Set it if several systems share the bucket. It can
	// be up to 512 bytes long, and a trailing slash is added automatically.
	//
	// The default is "claimonce".
	Prefix string
	// Window tells [Store.Check] how long the bucket's lifecycle rule must keep a blob. Set it to the longest window or
	// key TTL of any operation that stores results here, except dedupe.Forever.
	//
	// The default is 29 days, the same as a client's default window.
	Window time.Duration
	// KMSKey is the ID or ARN of the KMS key that encrypts the objects.
	//
	// The default is the bucket's own encryption.
	KMSKey string
}

const (
	day            = 24 * time.Hour
	defaultWindow  = 29 * day
	accountDigits  = 12
	maxPrefixBytes = 512 // S3 allows 1,024 bytes for the whole key
)

func (c Config) withDefaults() Config {
	c.Prefix = cmp.Or(c.Prefix, "claimonce")
	c.Window = cmp.Or(c.Window, defaultWindow)
	return c
}

func (c Config) validate() error {
	var p configcheck.Problems
	p.AddIf(c.Owner != "" && (len(c.Owner) != accountDigits || strings.Trim(c.Owner, "0123456789") != ""),
		"Owner is %q; it must be a 12-digit AWS account ID", c.Owner)
	p.CheckMissingTimeUnit("Window", c.Window, time.Minute)
	p.AddIf(c.Window < 0, "Window is %v; it must be positive (0 means the default)", c.Window)
	p.AddIf(strings.HasPrefix(c.Prefix, "/"), "Prefix is %q; it must not begin with a slash", c.Prefix)
	p.AddIf(len(c.Prefix) > maxPrefixBytes, "Prefix is %d bytes long; the maximum is %d", len(c.Prefix),
		maxPrefixBytes)
	return errors.Join(p...)
}

// A Store is a [results.BlobStore] backed by an S3 bucket. Create one with [Bucket] or [New]. It is safe for concurrent
// use and does not need to be closed.
//
// A Store never deletes objects. It writes expiring blobs under expires/ and all others under keep/, so that the
// bucket's lifecycle rule can tell them apart.
type Store struct {
	idleConnections

	connectOnce *awsclient.LazyConnector
	client      *s3.Client // nil until connected
	bucket      string
	cfg         Config
}

// idleConnections lets a consumer close the store's idle connections. The alias keeps the field out of the public API.
type idleConnections = idleconn.Hook

// New returns a store that accesses bucket through a copy of client. It does not contact S3; use [Store.Check] to
// verify the bucket.
func New(client *s3.Client, bucket string, cfg Config) (*Store, error) {
	s := &Store{bucket: bucket, cfg: cfg.withDefaults(), connectOnce: awsclient.NewLazyConnector(nil)}
	if err := s.setClient(client); err != nil {
		return nil, fmt.Errorf("s3blob: cannot create the store: %w", err)
	}
	return s, nil
}

// setClient validates the settings and stores a copy of the client.
func (s *Store) setClient(client *s3.Client) error {
	err := s.cfg.validate()
	if client == nil {
		err = errors.Join(errors.New("the client is nil: create one with s3.NewFromConfig, or use Bucket"), err)
	} else if s.cfg.Owner == "" && client.Options().BaseEndpoint == nil {
		err = errors.Join(errors.New("set Config.Owner to the ID of the AWS account that owns the bucket"), err)
	}
	if s.bucket == "" {
		err = errors.Join(errors.New("the bucket name is empty"), err)
	}
	if err != nil {
		return err
	}
	s.client = s3.New(client.Options(), func(o *s3.Options) {
		httpClient := awsclient.NewBufferingHTTPClient(o.HTTPClient)
		idleconn.Set(&s.idleConnections, httpClient.CloseIdleConnections)
		o.HTTPClient = httpClient
		o.RetryMaxAttempts = maxAttempts
	})
	return nil
}

// expectedBucketOwner returns Config.Owner, or nil if it is empty.
func (s *Store) expectedBucketOwner() *string {
	if s.cfg.Owner == "" {
		return nil
	}
	return &s.cfg.Owner
}

// Put implements [results.BlobStore]. It makes one PutObject call, with a checksum that S3 verifies.
func (s *Store) Put(ctx context.Context, id string, data []byte, expires time.Time) error {
	in := &s3.PutObjectInput{
		Bucket: &s.bucket, Key: aws.String(s.objectKey(id, !expires.IsZero())), Body: bytes.NewReader(data),
		ContentLength: aws.Int64(int64(len(data))), ContentType: aws.String("application/octet-stream"),
		ChecksumAlgorithm:   types.ChecksumAlgorithmSha256,
		ExpectedBucketOwner: s.expectedBucketOwner(),
	}
	if s.cfg.KMSKey != "" {
		in.ServerSideEncryption = types.ServerSideEncryptionAwsKms
		in.SSEKMSKeyId = &s.cfg.KMSKey
	}
	err := s.call(ctx, func(ctx context.Context) error {
		_, err := s.client.PutObject(ctx, in)
		return err
	})
	if err != nil {
		return s.wrapError("write to", err)
	}
	return nil
}

// Get implements [results.BlobStore]. It costs one GetObject, or two if the blob never expires or does not exist.
func (s *Store) Get(ctx context.Context, id string) ([]byte, error) {
	data, err := s.get(ctx, s.objectKey(id, true))
	if errors.Is(err, results.ErrNoBlob) {
		data, err = s.get(ctx, s.objectKey(id, false))
	}
	if err != nil {
		return nil, s.wrapError("read from", err)
	}
	return data, nil
}

func (s *Store) get(ctx context.Context, object string) (data []byte, err error) {
	err = s.call(ctx, func(ctx context.Context) error {
		out, err := s.client.GetObject(ctx, &s3.GetObjectInput{
			Bucket: &s.bucket, ExpectedBucketOwner: s.expectedBucketOwner(), Key: &object,
			ChecksumMode: types.ChecksumModeEnabled,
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

// objectKey returns a blob's S3 key. Expiring blobs have their own prefix, because lifecycle rules match prefixes.
func (s *Store) objectKey(id string, expires bool) string {
	if expires {
		return s.expiringPrefix() + id
	}
	return s.permanentPrefix() + id
}

func (s *Store) expiringPrefix() string { return strings.TrimSuffix(s.cfg.Prefix, "/") + "/expires/" }

func (s *Store) permanentPrefix() string { return strings.TrimSuffix(s.cfg.Prefix, "/") + "/keep/" }

func (s *Store) wrapError(what string, err error) error {
	return fmt.Errorf("s3blob: %s bucket %s: %w", what, s.bucket, err)
}

// Bucket returns a store for the named bucket without contacting S3. On first use, the store loads the AWS SDK's
// default configuration (profile, region, AWS_ENDPOINT_URL and so on). To supply your own client, use [New].
//
// A consumer calls [Store.CheckAtStartup] when it starts.
func Bucket(name string, cfg Config) *Store {
	s := &Store{bucket: name, cfg: cfg.withDefaults()}
	s.connectOnce = awsclient.NewLazyConnector(s.connect)
	return s
}

func (s *Store) connect(ctx context.Context) error {
	awsCfg, emulated, err := awsclient.LoadConfig(ctx, "S3")
	switch {
	case err == nil:
		err = s.setClient(s3.NewFromConfig(awsCfg, func(o *s3.Options) { o.UsePathStyle = emulated }))
	case ctx.Err() != nil || awsclient.IsTransientConfigError(err): // Neither is a configuration problem.
		return err
	default:
		err = errors.Join(s.cfg.validate(), err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", store.ErrMisconfigured, err)
	}
	return nil
}

// CheckAtStartup validates the settings and looks up one blob to test access to the bucket. Its error explains what is
// wrong and how to fix it. Workers lack permission to read the lifecycle rules, so [Store.Check] verifies those
// separately.
func (s *Store) CheckAtStartup(ctx context.Context) error {
	if _, err := s.get(ctx, s.permanentPrefix()+"~check"); err != nil && !errors.Is(err, results.ErrNoBlob) {
		return s.wrapError("check", err)
	}
	return nil
}

const (
	maxAttempts = 3                // SDK attempts per call, including the first
	callTimeout = 30 * time.Second // time limit for one call, including the SDK's retries
)

func (s *Store) call(ctx context.Context, do func(context.Context) error) error {
	if err := s.connectOnce.EnsureConnected(ctx); err != nil {
		return err
	}
	callCtx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := do(callCtx)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil && !errors.Is(err, ctx.Err()):
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	case ctx.Err() == nil && callCtx.Err() != nil:
		// Do not wrap err, or the caller could mistake this timeout for the expiry of its own context.
		return fmt.Errorf("no response within %v: %v", callTimeout, err)
	}
	return withAdvice(err)
}

// withAdvice adds advice to errors that a retry cannot fix.
func withAdvice(err error) error {
	apiErr, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return err
	}
	switch apiErr.ErrorCode() {
	case "NoSuchKey":
		return fmt.Errorf("%w: %w", results.ErrNoBlob, err)
	case "NoSuchBucket":
		return fmt.Errorf("%w: the bucket does not exist: check its name and region, because a new bucket would "+
			"lack any stored results; for a new installation, create it: %w",
			store.ErrMisconfigured, err)
	case "PermanentRedirect", "AuthorizationHeaderMalformed":
		return fmt.Errorf("%w: the bucket is in a different region: set AWS_REGION to the bucket's region: %w",
			store.ErrMisconfigured, err)
	case "InvalidAccessKeyId":
		return fmt.Errorf("%w: %s: %w", store.ErrMisconfigured, awsclient.RejectedCredentialsAdvice, err)
	case "ExpiredToken":
		return fmt.Errorf("%w: %s: %w", store.ErrMisconfigured, awsclient.ExpiredCredentialsAdvice, err)
	case "AccessDenied", "SignatureDoesNotMatch":
		return fmt.Errorf("%w: the credentials are invalid "+
			"or lack s3:PutObject, s3:GetObject or s3:ListBucket, "+
			"or Config.Owner does not own the bucket; see docs/runbooks.md#s3-denies-access: %w",
			store.ErrMisconfigured, err)
	case "InvalidObjectState":
		return fmt.Errorf("%w: the object was moved to an archive "+
			"by a lifecycle rule or Intelligent-Tiering: restore it with "+
			"aws s3api restore-object, and change the rule that Check reports: %w", store.ErrMisconfigured, err)
	case "EntityTooLarge":
		return fmt.Errorf("%w: %w", store.ErrTooLarge, err)
	}
	return err
}
