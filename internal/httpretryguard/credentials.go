package httpretryguard

import (
	"net/url"
	"os"
	"regexp"
)

// An SDK refreshes its credentials with the context of whichever call finds them expired, so the guard exempts the
// hosts that a cloud's SDK asks by default. Don't extend this list, because the guard cannot stop a second payment at
// an exempt host. Every other source of credentials needs provider.ReadOnly.

// awsLoginHost matches the endpoints of AWS STS, from which a pod on EKS may get its credentials, and those of IAM
// Identity Center (SSO), which most laptops use:
//   - https://docs.aws.amazon.com/general/latest/gr/sts.html
//   - endpoints.go in the packages service/sso and service/ssooidc of github.com/aws/aws-sdk-go-v2
var awsLoginHost = regexp.MustCompile(
	`^(sts|portal\.sso|oidc)(-fips)?(\.([a-z]{2}|eusc)(-[a-z]+)+-\d+)?\.(amazonaws\.(com|com\.cn|eu)|api\.aws)$`)

// isCloudCredentialsHost reports whether host, which is normalized, is a cloud endpoint that serves credentials.
func isCloudCredentialsHost(host string) bool {
	switch host {
	case "169.254.169.254", "[fd00:ec2::254]", "metadata.google.internal": // virtual machines
		return true
	case "169.254.170.2", "169.254.170.23", "[fd00:ec2::23]": // ECS and EKS Pod Identity
		return true
	}
	return awsLoginHost.MatchString(host) || isContainerCredentialsHost(host)
}

// isContainerCredentialsHost reports whether host, including its port, is the one from which the AWS SDK has been told
// to fetch a container's credentials. See resolveCredentialChain in github.com/aws/aws-sdk-go-v2/config.
func isContainerCredentialsHost(host string) bool {
	uri := os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")
	if uri == "" {
		return false
	}
	u, err := url.Parse(uri)
	return err == nil && u.Host != "" && normalizeHost(u.Host) == host
}
