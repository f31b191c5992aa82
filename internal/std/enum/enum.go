// Package enum maps the values of small integer enum types to their names.
package enum

// Name returns names[i], or "invalid" if i is out of range.
func Name[T ~uint8](i T, names ...string) string {
	if int(i) < len(names) {
		return names[i]
	}
	return "invalid"
}
