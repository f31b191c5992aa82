package kafkatopic

import "errors"

// SeeACLs is appended to errors about a missing permission. It links to the full list of ACLs, so that users can
// request them all at once.
const SeeACLs = "see docs/kafka.md#acls"

// ProducerIDAdvice explains CLUSTER_AUTHORIZATION_FAILED, with which a broker refuses a producer id. Current brokers
// issue one to any user who may write to some topic (KIP-679), but MSK's IAM access control does not:
// https://docs.aws.amazon.com/msk/latest/developerguide/create-iam-access-control-policies.html
const ProducerIDAdvice = "grant this user WRITE on the topics that it writes to; on the cluster, it also needs " +
	"kafka-cluster:WriteDataIdempotently with MSK's IAM, or IDEMPOTENT_WRITE before Kafka 2.8; " + SeeACLs

// A CheckError reports the failures of a startup check by category, because ACL failures matter only if the caller is a
// worker. At least one field is set.
type CheckError struct {
	Topics    error // A topic is missing, hidden or misconfigured.
	TopicACLs error
	GroupACL  error
}

func (e *CheckError) Error() string { return e.Unwrap().Error() }

func (e *CheckError) Unwrap() error { return errors.Join(e.Topics, e.TopicACLs, e.GroupACL) }
