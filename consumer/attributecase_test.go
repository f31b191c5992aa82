package consumer_test

import (
	"testing"

	"github.com/claimonce/claimonce/queue"
)

func TestUSR14_AttributeNamesIgnoreOnlyASCIICase(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"kEY-é": true, "\u212aey-é": false, "Key-É": false, "Key\ré": false} {
		m := queue.Message{Attributes: []queue.Attribute{{Name: name}}}
		if _, got, _ := m.Attribute("Key-é"); got != want {
			t.Errorf("%+q: got found %v, want %v", name, got, want)
		}
	}
}
