package configcheck

import "reflect"

// An InspectableSettings lets the test kits read the settings of the user's source or store,
// which needs no public method for that.
// Embed it under an unexported alias.
type InspectableSettings struct{ values []any }

// NewInspectableSettings returns Settings that hold values of different types.
func NewInspectableSettings(values ...any) InspectableSettings { return InspectableSettings{values} }

func (s InspectableSettings) settingValues() []any { return s.values }

// SettingOf returns the setting of type T, if part embeds a [InspectableSettings] that has one.
func SettingOf[T any](part any) (value T, ok bool) {
	carrier, ok := part.(interface{ settingValues() []any })
	if !ok || reflect.ValueOf(part).IsZero() { // A test may pass a nil pointer for a part that the kit replaces.
		return value, false
	}
	for _, v := range carrier.settingValues() {
		if value, ok = v.(T); ok {
			return value, true
		}
	}
	return value, false
}
