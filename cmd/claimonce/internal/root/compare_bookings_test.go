package root_test

import (
	"strings"
	"testing"
)

func TestCompareDoesNotCallAStatusChangeWithoutIDsADuplicate(t *testing.T) {
	const (
		monday  = headerRow + ",<a>,pending,1.6.\n"
		tuesday = headerRow + ",<a>,paid,2.6.\n,<b>,paid,2.6.\n,<c>,paid,2.6.\n"
		unsure  = "line 2 of - and line 4 of -"
		twice   = "duplicate "
	)
	mondayWith := func(cells string) string { return headerRow + ",<a>," + cells + "\n" }
	checkStatements(t, []statementCase{
		{"pending, then booked", monday + tuesday, nightly, exitRejected, unsure},
		{"after a restore", monday + tuesday, restored, exitRejected, unsure},
		{"an id only once booked", monday + allPaid, nightly, exitRejected, unsure},
		{"the newest export first", allPaid + monday, nightly, exitRejected, "line 2 of - and line 6 of -"},
		{"the stage in an unread column", mondayWith("paid,reserved") + tuesday, nightly, exitRejected, unsure},
		{"a date only once booked", mondayWith("paid,") + tuesday, nightly, exitRejected, unsure},
		{"one export instead", tuesday, nightly, exitOK, "No discrepancies."},

		{"booked on two days", mondayWith("paid,31.5.") + tuesday, nightly, exitDiscrepancies, twice},
		{"both in one export", tuesday + ",<a>,pending,2.6.\n", nightly, exitDiscrepancies, twice},
		{"pending, then booked twice", monday + tuesday + ",<a>,paid,2.6.\n", nightly, exitDiscrepancies, twice},
		{"pending, then two ids", monday + allPaid + headerRow + "9,<a>,paid,\n", nightly, exitDiscrepancies, twice},
		{
			"pending, then declined", monday + strings.Replace(tuesday, "paid", "declined", 1), nightly,
			exitDiscrepancies, "returned ",
		},
	})
}
