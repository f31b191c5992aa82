package limit

// Tenants is how many are remembered.
func (k *Keys) Tenants() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.all)
}
