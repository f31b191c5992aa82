package configcheck

import "reflect"

// InspectableSettings lets packages consumertest and localtest read the config of a user's source or store. They
// replace the production queue and table with local ones, which must keep options such as the SNS envelope.
//
// A source or store embeds it through an unexported type alias, so that its public API gains no field or method.
type InspectableSettings struct{ values []any }

// NewInspectableSettings returns settings that hold the given values. Pass at most one value of each type.
func NewInspectableSettings(values ...any) InspectableSettings { return InspectableSettings{values} }

func (s InspectableSettings) settingValues() []any { return s.values }

// SettingOf returns the setting of type T, such as sqs.Config, if component (a source or store) has one.
func SettingOf[T any](component any) (value T, ok bool) {
	carrier, ok := component.(interface{ settingValues() []any })
	if !ok || reflect.ValueOf(component).IsZero() { // A test may pass a nil pointer for a source or store.
		return value, false
	}
	for _, v := range carrier.settingValues() {
		if value, ok = v.(T); ok {
			return value, true
		}
	}
	return value, false
}
