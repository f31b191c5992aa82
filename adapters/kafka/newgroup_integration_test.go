//go:build integration

package kafka_test

import "testing"

func TestServerGroupScenarios(t *testing.T) {
	t.Parallel()
	for protocol, options := range protocols() {
		for name, scenario := range groupScenarios() {
			t.Run(protocol+"/"+name, func(t *testing.T) {
				t.Parallel()
				x, _ := serverFixture(t, 1, options)
				scenario(t, x)
			})
		}
	}
}
