package root_test

import (
	"encoding/json"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
)

// Operators and their scripts depend on these values and JSON names. The tests spell them out instead of importing
// them, so that an accidental change fails.

const (
	exitOK            = 0
	exitFailed        = 1
	exitUsage         = 2
	exitRejected      = 3
	exitNotFound      = 4
	exitDiscrepancies = 5
	exitInterrupted   = 130
	exitClosedPipe    = 141
)

const (
	partialSuffix    = ".partial"
	checkpointSuffix = ".checkpoint"
	byteOrderMark    = "\ufeff"
	maxCellLength    = 16000
	maxNamesShown    = 20
	minWindow        = 7 * day
	sqsCountLag      = time.Minute
)

// A deadLetterJSON is one line of dead-letters --json.
type deadLetterJSON struct {
	ID        string `json:"id"`
	MessageID string `json:"message_id"`
}

// An exportLine is one line of an export.
type exportLine struct {
	recordjson.Record

	Result *struct {
		JSON   json.RawMessage `json:"json"`
		Text   string          `json:"text"`
		Stored *struct {
			Body []byte `json:"body"`
		} `json:"stored"`
	} `json:"result"`
}
