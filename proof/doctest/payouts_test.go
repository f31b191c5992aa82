package doctest_test

import "testing"

func TestPayoutPageShowsCompiledCode(t *testing.T) {
	t.Parallel()
	const pay = "../../examples/payout/pay/"
	wantCompiled(t, "../../docs/payouts.md",
		pay+"payout.go", pay+"finders.go", pay+"watch.go", pay+"webhook.go", pay+"start_test.go")
}
