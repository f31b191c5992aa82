package modelcheck_test

// A chooser answers each question of a run from a script, and the default, 0, after its end. Going through all scripts
// with up to so many answers other than the default tries everything that many troubles can do, at any place.
type chooser struct {
	script []int
	asked  []int // how many answers each question had
}

func (c *chooser) pick(answers int) int {
	n := len(c.asked)
	c.asked = append(c.asked, answers)
	// The ledger's pauses are random, so that the same place can hold another question.
	if n < len(c.script) && c.script[n] < answers {
		return c.script[n]
	}
	return 0
}

// everyScript runs all scripts with up to so many troubles, until run is false, and says how many there were.
func everyScript(troubles int, run func(*chooser) bool) (runs int) {
	goesOn := true
	var extend func(script []int, left int)
	extend = func(script []int, left int) {
		c := &chooser{script: script}
		goesOn = run(c)
		runs++
		if left == 0 {
			return
		}
		for at := len(script); at < len(c.asked); at++ { // later than the last trouble, so that each script comes once
			for answer := 1; goesOn && answer < c.asked[at]; answer++ {
				next := make([]int, at+1)
				copy(next, script)
				next[at] = answer
				extend(next, left-1)
			}
		}
	}
	extend(nil, troubles)
	return runs
}
