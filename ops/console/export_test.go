package console

// Patterns lists the route table, so that no route escapes the tests.
func (c *Console) Patterns() (patterns []string) {
	for _, r := range c.endpoints() {
		patterns = append(patterns, r.pattern)
	}
	return patterns
}
