package dynamo

import (
	"errors"
	"fmt"
	"strings"

	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
)

func (t *Table) failed(what string, err error) error {
	return fmt.Errorf("audit/dynamo: %s table %s in region %s: %w", what, t.table, t.client.Options().Region, err)
}

// causeOf classifies a read or write error: a broken setup, entries that can never be stored, or neither.
func causeOf(err error) error {
	coded, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return err
	}
	switch coded.ErrorCode() {
	case "ResourceNotFoundException":
		return fmt.Errorf("%w: there is no such table, Setup makes it: %w", dedupe.ErrSetup, err)
	case "AccessDeniedException", "UnrecognizedClientException":
		return fmt.Errorf("%w: the credentials are not accepted or lack the permission: %w", dedupe.ErrSetup, err)
	case "ValidationException":
		if strings.Contains(coded.ErrorMessage(), "size") {
			return fmt.Errorf("%w: %w", audit.ErrRefused, err)
		}
		return fmt.Errorf("%w: perhaps the table has other keys than Setup gives it, see Check: %w",
			dedupe.ErrSetup, err)
	}
	return err
}
