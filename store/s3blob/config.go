package s3blob

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/setting"
)

// Config holds the settings of a [Store]. A zero field means its default.
type Config struct {
	// Owner is the id of the AWS account that owns the bucket: 12 digits. S3 refuses every call if another account
	// holds the bucket's name. It is required unless the client has an endpoint of its own.
	// https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucket-owner-condition.html
	Owner string
	// Prefix begins the key of each object; a slash follows it. Default "claimonce".
	Prefix string
	// Window is the longest window of any operation that stores results here. [Store.Check] compares the bucket's
	// life-cycle rule with it. Default 29 days, like the window of a ledger.
	Window time.Duration
	// KMSKey is the id or ARN of the KMS key that encrypts the objects. Default: the bucket's own encryption.
	KMSKey string
}

func (c Config) withDefaults() Config {
	c.Prefix = cmp.Or(c.Prefix, "claimonce")
	c.Window = cmp.Or(c.Window, 29*24*time.Hour)
	return c
}

func (c Config) validate() error {
	var p setting.Problems
	p.If(c.Owner != "" && (len(c.Owner) != 12 || strings.Trim(c.Owner, "0123456789") != ""),
		"Owner is %q; it must be the 12 digits of an AWS account", c.Owner)
	p.If(c.Window < 0, "Window is %v; it must be positive (0 means the default)", c.Window)
	p.If(strings.HasPrefix(c.Prefix, "/"), "Prefix is %q; it must not begin with a slash", c.Prefix)
	p.If(len(c.Prefix) > 512, "Prefix has %d bytes; at most 512 are possible", len(c.Prefix))
	return errors.Join(p...)
}
