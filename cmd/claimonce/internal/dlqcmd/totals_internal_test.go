package dlqcmd

import (
	"fmt"
	"maps"
	"testing"
)

func TestErrorsThatDifferOnlyInIDsAreCountedTogether(t *testing.T) {
	t.Parallel()
	texts := []string{"tax 7001: status 429 for 7001", "tax 7002: status 429 for 7002", "font 9000 is missing"}
	for i := range 20 {
		texts = append(texts,
			fmt.Sprintf("POST /v3/invoices/inv-%d: status %d", i, 500+i%2),
			fmt.Sprintf("load %c@example.com: no rows", 'a'+i),
			fmt.Sprintf("charge cus_NffrFeUfNVxYz%c: card_declined", 'a'+i))
	}
	want := map[string]int{
		"POST /v3/invoices/…: status 500": 10,
		"POST /v3/invoices/…: status 501": 10,
		"load …: no rows":                 20,
		"charge …: card_declined":         20,
		"tax …: status 429 for …":         2,
		"font 9000 is missing":            1,
	}
	if got := countSimilarErrors(texts); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestHostIDIsMaskedButALongPathIsNot(t *testing.T) {
	t.Parallel()
	const path = "/subscriptions/current/invoices/upcoming/paymentmethods/"
	var texts []string
	for i := range 20 {
		texts = append(texts,
			fmt.Sprintf("RequestID: QX%c, HostID: %[1]cZq/x+Y7/Kw=, api error AccessDenied", 'A'+i),
			fmt.Sprintf("POST /customers/%d%s%s", i, path, []string{"capture", "refund"}[i%2]))
	}
	want := map[string]int{
		"RequestID: …, HostID: …, api error AccessDenied": 20,

		"POST /customers/…" + path + "capture": 10,
		"POST /customers/…" + path + "refund":  10,
	}
	if got := countSimilarErrors(texts); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
