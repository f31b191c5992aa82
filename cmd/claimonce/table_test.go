package main

import (
	"testing"
)

func TestTableIsMadeAndChecked(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.does("table", exitUsage)
		r.does("table check --table other", exitFailed)
		r.does("table create --table other --audit-table trail", 0)
		r.does("table create --table other --audit-table trail", 0)
		r.does("table check --table other --audit-table trail", 0)
		r.does("table check --table trail", exitFailed)
		r.golden("table")
	})
}
