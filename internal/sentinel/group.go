package sentinel

import "errors"

// ErrGroupBlocked is wrapped by the error of a message that can be neither processed nor dead-lettered until an
// operator acts, if later messages of its group must wait for it.
var ErrGroupBlocked = errors.New("the message is blocking its group")
