package kafkatopic

import (
	"slices"
	"strings"
)

// AddressProblem explains why the bootstrap addresses are malformed, or returns "". franz-go accepts almost any text as
// a host name, so such a mistake would otherwise look like an outage. The result continues a sentence that begins with
// the setting's name. It never quotes an address, which may contain a password.
func AddressProblem(brokers []string) string {
	const form = "kafka-1.example.com:9092"
	all := strings.Join(brokers, " ")
	isUsable := func(address string) bool { return !strings.ContainsAny(address, " \t\r\n;/\"'") }
	switch {
	case strings.Contains(all, "://"):
		return "has an address with a scheme; use the form " + form + ", and configure TLS and SASL separately"
	case strings.Contains(all, ","):
		return "has an address with a comma; give each broker its own element, in the form " + form
	// One usable address is enough, so a worker that splits "a:9092, b:9092" at the comma can still start.
	case strings.TrimSpace(all) != "" && !slices.ContainsFunc(brokers, isUsable):
		return "has no usable address; use the form " + form + ", without spaces, quotes, semicolons or slashes"
	}
	return ""
}
