package ddbinspect

import (
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// StatusProblems reports a problem if the table's status does not allow reads and writes.
func StatusProblems(t *types.TableDescription) []string {
	if s := t.TableStatus; s != "" && s != types.TableStatusUpdating && !IsReady(t) {
		return []string{fmt.Sprintf("its status is %s: wait until it is ACTIVE", s)}
	}
	return nil
}

// IsReady reports whether the table is ACTIVE, or has a status that only deserves a [StatusWarning].
func IsReady(t *types.TableDescription) bool {
	return t.TableStatus == types.TableStatusActive || StatusWarning(t) != ""
}

// StatusWarning describes a status that needs an operator but can last for hours on a table that works, so that only a
// read can tell whether the table is usable. It returns "" for any other status.
func StatusWarning(t *types.TableDescription) string {
	if t.TableStatus == types.TableStatusInaccessibleEncryptionCredentials {
		// This status was seen for 57 minutes after the key was enabled again. See A146 in tests/verifyaws/README.md.
		return fmt.Sprintf("its status is %s: unless you have just restored access to its KMS key, do so now, "+
			"or DynamoDB will archive the table", t.TableStatus)
	}
	if t.TableStatus == types.TableStatusReplicationNotAuthorized {
		// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/globaltables-security.html
		return fmt.Sprintf("its status is %s, so its replicas are falling behind: don't fail over, and restore the "+
			"permissions of DynamoDB's replication role within 20 hours", t.TableStatus)
	}
	return ""
}
