package ddbd

// Items returns a table's items as plain Go values in scan order, or nil if there is no such table. It is not billed.
func (s *Server) Items(table string) []map[string]any {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tables[table]
	if t == nil {
		return nil
	}
	items := []map[string]any{}
	for row := range t.rows.from(rowKey{}) {
		items = append(items, row.item.Plain())
	}
	return items
}
