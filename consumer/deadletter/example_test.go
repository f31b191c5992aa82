package deadletter_test

import (
	"encoding/json"
	"fmt"

	"github.com/claimonce/claimonce/consumer/deadletter"
)

// Read a dead letter in a program of your own, for example to open a ticket.
func Example() {
	// These are a letter's attributes, as your SQS client returns them.
	attributes := map[string]string{
		"Claimonce-Reason":   "attempts_exhausted",
		"Claimonce-Attempts": "5",
		"Claimonce-Identity": `{"operation":"refund","key":"refund-17"}`,
	}

	// On SQS, a message with many attributes has ours folded into one.
	if folded, ok := attributes[deadletter.AttributeFolded]; ok {
		var members map[string]any
		if err := json.Unmarshal([]byte(folded), &members); err != nil {
			panic(err)
		}
		for name, value := range members {
			attributes[name] = fmt.Sprint(value)
		}
	}

	var identity struct{ Operation, Key string }
	if err := json.Unmarshal([]byte(attributes[deadletter.AttributeIdentity]), &identity); err != nil {
		panic(err)
	}
	if attributes[deadletter.AttributeReason] == deadletter.Exhausted {
		fmt.Println(identity.Operation, identity.Key, "failed", attributes[deadletter.AttributeAttempts], "times")
	}
	// Output: refund refund-17 failed 5 times
}
