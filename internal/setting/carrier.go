package setting

import "reflect"

// A Carrier lets the test kits read the settings of the user's source or store, which needs no public method for that.
// Embed it under an unexported alias.
type Carrier struct{ values []any }

// Carry returns a carrier of values that have different types.
func Carry(values ...any) Carrier { return Carrier{values} }

func (c Carrier) carried() []any { return c.values }

// Of returns the setting of type T, if part embeds a [Carrier] that has one.
func Of[T any](part any) (value T, ok bool) {
	carrier, ok := part.(interface{ carried() []any })
	if !ok || reflect.ValueOf(part).IsZero() { // A test may pass a nil pointer for a part that the kit replaces.
		return value, false
	}
	for _, v := range carrier.carried() {
		if value, ok = v.(T); ok {
			return value, true
		}
	}
	return value, false
}
