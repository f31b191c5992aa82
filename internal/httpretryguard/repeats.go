package httpretryguard

// AllowsRepeats reports whether the step's request is harmless to repeat, because the provider honors its key or the
// recovery allows repeated side effects. It returns false for a nil Guard, whose step is unknown.
func (g *Guard) AllowsRepeats() bool { return g != nil && !g.blockRetries }
