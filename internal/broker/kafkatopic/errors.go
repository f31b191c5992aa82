package kafkatopic

import "errors"

// SeeACLs ends an error about one permission, so that a team asks for all of them at once.
const SeeACLs = "see docs/kafka.md#acls"

// A CheckError keeps the failures of a startup check apart, because the ACLs matter only if the caller is a worker.
// At least one field is set.
type CheckError struct {
	Topics    error // A topic is missing, hidden or misconfigured.
	TopicACLs error
	GroupACL  error
}

func (e *CheckError) Error() string { return e.Unwrap().Error() }

func (e *CheckError) Unwrap() error { return errors.Join(e.Topics, e.TopicACLs, e.GroupACL) }
