package httpretryguard

import (
	"crypto/tls"
	"net"
	"net/url"
	"os"
)

// mayBeProxy reports whether a request with the given Host header may have reached addr, over conn, as its proxy. The
// alternative is that the application has overridden the header. Only then is a second request to addr a retry, because
// a proxy has the same address for every host.
//
// No trace hook reports a proxy, so one that is set in code goes unnoticed for plain HTTP. The answer affects only how
// a blocked request is reported, never whether it is blocked.
func mayBeProxy(conn net.Conn, addr, host string) bool {
	if os.Getenv("HTTP_PROXY") != "" || os.Getenv("http_proxy") != "" { // See http.ProxyFromEnvironment.
		return true
	}
	tlsConn, ok := conn.(*tls.Conn)
	if !ok {
		return false
	}
	// In a proxy's tunnel, the TLS handshake names the destination rather than the address that was dialed.
	if name := tlsConn.ConnectionState().ServerName; name != "" {
		return normalizeHost(name) != hostnameOf(addr)
	}
	// The handshake omits an IP address (RFC 6066, section 3), so the header is all that shows the destination.
	return net.ParseIP(hostnameOf(host)) != nil
}

func hostnameOf(host string) string { return (&url.URL{Host: host}).Hostname() }
