// Package away says how long a message stays away from its workers.
package away

import "time"

// Longest is the longest time for which a header or an error can hide a message. SQS allows no more.
const Longest = 12 * time.Hour
