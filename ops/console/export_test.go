package console

// Patterns returns the pattern of every route, so that tests automatically cover new routes.
func (c *Console) Patterns() (patterns []string) {
	for _, r := range c.endpoints() {
		patterns = append(patterns, r.pattern)
	}
	return patterns
}
