package simulation_test

import "time"

// breaks pauses the consumer now and then, also many times in a row, and resumes it.
func (p *process) breaks() {
	c := p.dice.about("the breaks of " + p.name)
	if c.one(2) {
		return
	}
	defer p.consumer.Resume()
	for p.stormy.Load() {
		select {
		case <-time.After(c.upTo(time.Minute)):
		case <-p.over:
			return
		}
		if p.awake() != nil {
			return
		}
		for range 1 + c.IntN(4) {
			p.consumer.Pause()
			<-time.After([]time.Duration{0, c.upTo(time.Second), c.upTo(time.Minute)}[c.IntN(3)])
			p.consumer.Resume()
		}
		p.note(p.name, "", "had a break")
	}
}
