package localtest

import "time"

// SetArrivalTimeout spares a test the minute that the stack waits for a message.
func (s *Stack) SetArrivalTimeout(d time.Duration) { s.arrivalTimeout = d }
