package queueflags

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	saslaws "github.com/twmb/franz-go/pkg/sasl/aws"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const mechanismIAM = "AWS_MSK_IAM"

// ErrNeedsTLS is returned when a password would be used over an unencrypted connection to a remote host.
var ErrNeedsTLS = errors.New("--sasl-user would expose the password over an unencrypted remote connection: add --tls")

// UsesIAM reports whether the SASL mechanism is AWS_MSK_IAM, which requires AWSCredentials.
func (k *KafkaFlags) UsesIAM() bool { return strings.EqualFold(k.SASLMechanism, mechanismIAM) }

func (k *KafkaFlags) usesTLS() bool {
	return k.TLS || k.CAFile != "" || k.CertFile != "" || k.UsesIAM()
}

func (k *KafkaFlags) validateLogin() error {
	switch {
	case (k.CertFile == "") != (k.KeyFile == ""):
		return errors.New("a client certificate needs both --tls-cert and --tls-key, even if they are the same file")
	case k.mechanism() == nil:
		return fmt.Errorf("--sasl-mechanism is %q; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or AWS_MSK_IAM",
			k.SASLMechanism)
	case k.UsesIAM() && k.User != "":
		return errors.New("AWS_MSK_IAM logs in with your AWS credentials: omit --sasl-user")
	case !k.UsesIAM() && k.SASLMechanism != "" && k.User == "":
		return fmt.Errorf("--sasl-mechanism %s needs --sasl-user", k.SASLMechanism)
	case k.User != "" && !k.usesTLS() && slices.ContainsFunc(k.Brokers, isRemoteAddress):
		return ErrNeedsTLS
	}
	return nil
}

// LoadCredentials reads the certificate files with readFile, and checks that Password is set if User is. Call
// ValidateConnection first.
func (k *KafkaFlags) LoadCredentials(readFile func(path string) ([]byte, error)) error {
	if k.User != "" && k.Password == "" {
		return errors.New("--sasl-user needs a password: set CLAIMONCE_KAFKA_PASSWORD")
	}
	if k.CAFile != "" {
		pem, err := readFile(k.CAFile)
		if err != nil {
			return fmt.Errorf("--tls-ca: %w", err)
		}
		k.rootCAs = x509.NewCertPool()
		if !k.rootCAs.AppendCertsFromPEM(pem) {
			return fmt.Errorf("--tls-ca: %s has no PEM certificate; convert a Java truststore first", k.CAFile)
		}
	}
	if k.CertFile != "" {
		certPEM, certErr := readFile(k.CertFile)
		keyPEM, keyErr := readFile(k.KeyFile)
		if err := cmp.Or(certErr, keyErr); err != nil {
			return fmt.Errorf("--tls-cert and --tls-key: %w", err)
		}
		certificate, err := tls.X509KeyPair(certPEM, keyPEM)
		if err != nil {
			return fmt.Errorf("--tls-cert and --tls-key: %w; both must be PEM files without a passphrase", err)
		}
		k.certificates = []tls.Certificate{certificate}
	}
	return nil
}

func (k *KafkaFlags) clientOptions() (opts []kgo.Opt) {
	if k.usesTLS() {
		cfg := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: k.rootCAs, Certificates: k.certificates}
		opts = append(opts, kgo.DialTLSConfig(cfg))
	} else if k.User != "" {
		opts = append(opts, kgo.Dialer(dialLocalOnly))
	}
	if k.User != "" || k.UsesIAM() {
		opts = append(opts, kgo.SASL(k.mechanism()))
	}
	return append(opts, k.ExtraOpts...)
}

// mechanism returns the configured SASL mechanism, or nil if its name is not recognized.
func (k *KafkaFlags) mechanism() sasl.Mechanism {
	switch strings.ToUpper(k.SASLMechanism) {
	case "", "PLAIN":
		return plain.Auth{User: k.User, Pass: k.Password}.AsMechanism()
	case "SCRAM-SHA-256":
		return scram.Auth{User: k.User, Pass: k.Password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: k.User, Pass: k.Password}.AsSha512Mechanism()
	case mechanismIAM:
		return saslaws.ManagedStreamingIAM(k.retrieveIAMAuth)
	}
	return nil
}

// retrieveIAMAuth returns the current AWS credentials. It is called on every authentication, because a role's temporary
// credentials can expire while the console is running.
func (k *KafkaFlags) retrieveIAMAuth(ctx context.Context) (saslaws.Auth, error) {
	c, err := k.AWSCredentials.Retrieve(ctx)
	return saslaws.Auth{AccessKey: c.AccessKeyID, SecretKey: c.SecretAccessKey, SessionToken: c.SessionToken}, err
}

func isRemoteAddress(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil { // The port is optional.
		host = strings.Trim(address, "[]")
	}
	return host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// dialLocalOnly dials address only if it resolves to a loopback address. Validating --brokers is not enough, because a
// local broker can advertise brokers on other hosts.
func dialLocalOnly(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 10 * time.Second, Control: func(_, resolved string, _ syscall.RawConn) error {
		if isRemoteAddress(resolved) {
			return ErrNeedsTLS
		}
		return nil
	}}
	return dialer.DialContext(ctx, network, address)
}
