package demo

import "testing"

func TestVerdictFails(t *testing.T) {
	t.Parallel()
	type ids = map[string][]string
	one := ids{"a": {"1"}}
	for name, r := range map[string]report{
		"two charges":                  compare(one, ids{"a": {"1", "2"}}),
		"no charge":                    compare(one, nil),
		"a charge that nobody ordered": compare(one, ids{"a": {"1"}, "b": {"2"}}),
		"no receipt after a reload":    compare(ids{"a": {"1", ""}}, one),
		"swapped receipts":             compare(ids{"a": {"2"}, "b": {"1"}}, ids{"a": {"1"}, "b": {"2"}}),
		"an unresolved record":         {Unknown: 1},
	} {
		if r.verdict() == nil {
			t.Errorf("%s: got no error for %+v, want one", name, r)
		}
	}
	if err := compare(ids{"a": {"1", "1"}}, one).verdict(); err != nil {
		t.Errorf("the same receipt twice: got %v, want no error", err)
	}
}
