package queue_test

import (
	"testing"

	"github.com/claimonce/claimonce/queue"
)

func TestAttributeNamesIgnoreOnlyASCIICase(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"kEY-é": true, "\u212aey-é": false, "Key-É": false, "Key\ré": false} {
		m := queue.Message{Attributes: []queue.Attribute{{Name: name}}}
		if _, got, _ := m.Attribute("Key-é"); got != want {
			t.Errorf("%+q: found = %v, want %v", name, got, want)
		}
	}
}

func TestAttribute(t *testing.T) {
	t.Parallel()
	m := &queue.Message{
		Attributes: []queue.Attribute{
			{Name: "A", Value: []byte("1")},
			{Name: "a", Value: []byte("1")},
			{Name: "B", Value: []byte("")},
			{Name: "C", Value: []byte{1}, Binary: true},
		},
	}
	for _, c := range []struct {
		name, value string
		ok, fails   bool
	}{{"a", "1", true, false}, {"b", "", true, false}, {"c", "", true, true}, {"d", "", false, false}} {
		v, ok, err := m.Attribute(c.name)
		if v != c.value || ok != c.ok || (err != nil) != c.fails {
			t.Errorf("Attribute(%q) = %q, %v, %v, want %+v", c.name, v, ok, err, c)
		}
	}
}

func TestDispositionNames(t *testing.T) {
	t.Parallel()
	for d, want := range map[queue.Disposition]string{
		queue.Acked: "acked", queue.Nacked: "nacked", queue.DeadLettered: "dead-lettered",
		queue.Abandoned: "abandoned", 99: "invalid",
	} {
		if d.String() != want {
			t.Errorf("%d is %q, want %q", d, d, want)
		}
	}
}
