package payloadhash

// Canonical returns the canonical form of body, which is the text that gets hashed.
func (d *Digester) Canonical(body []byte) ([]byte, error) {
	return d.current.canonicalBody(body, d.current.getScratch())
}
