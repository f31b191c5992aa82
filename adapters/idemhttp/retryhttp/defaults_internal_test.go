package retryhttp

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
)

// tests/compat checks the defaults of the other packages, but it cannot see Transport's because they are applied per
// request.
func TestDocumentedTransportDefaultsAreApplied(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "<!-- settings: retryhttp.Transport -->")
	table, _, _ = strings.Cut(table, "<!-- end -->")
	table = strings.NewReplacer(" ", "", "*", "", "`", "", "milliseconds", "ms", "seconds", "s").Replace(table)

	applied, err := new(Transport).withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	for field, value := range reflect.ValueOf(applied).Elem().Fields() {
		if value.CanInt() && !strings.Contains(table, fmt.Sprintf("|%s%s|%v|", field.Name, field.Type, value)) {
			t.Errorf("%s defaults to %v; document that in its comment and run make golden", field.Name, value)
		}
	}
}
