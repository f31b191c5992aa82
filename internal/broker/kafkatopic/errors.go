package kafkatopic

import "errors"

// SeeACLs is appended to errors about a missing permission. It links to the full list of ACLs, so that users can
// request them all at once.
const SeeACLs = "see docs/kafka.md#acls"

// A CheckError reports the failures of a startup check by category, because ACL failures matter only if the caller is a
// worker. At least one field is set.
type CheckError struct {
	Topics    error // A topic is missing, hidden or misconfigured.
	TopicACLs error
	GroupACL  error
}

func (e *CheckError) Error() string { return e.Unwrap().Error() }

func (e *CheckError) Unwrap() error { return errors.Join(e.Topics, e.TopicACLs, e.GroupACL) }
