package demo

import "testing"

func TestReportFailsOnDiscrepancies(t *testing.T) {
	t.Parallel()
	type ids = map[string][]string
	one := ids{"a": {"1"}}
	for name, r := range map[string]chaosReport{
		"two charges":                  compareReceipts(one, ids{"a": {"1", "2"}}),
		"no charge":                    compareReceipts(one, nil),
		"a charge that nobody ordered": compareReceipts(one, ids{"a": {"1"}, "b": {"2"}}),
		"no receipt after a reload":    compareReceipts(ids{"a": {"1", ""}}, one),
		"swapped receipts":             compareReceipts(ids{"a": {"2"}, "b": {"1"}}, ids{"a": {"1"}, "b": {"2"}}),
		"an unresolved record":         {Unknown: 1},
	} {
		if r.err() == nil {
			t.Errorf("%s: got no error for %+v, want one", name, r)
		}
	}
	if err := compareReceipts(ids{"a": {"1", "1"}}, one).err(); err != nil {
		t.Errorf("the same receipt twice: got %v, want no error", err)
	}
}
