package console

import (
	"errors"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
)

// Rights say what a person may do. Combine them with |. Every page needs See.
type Rights uint8

// The rights.
const (
	See        Rights = 1 << iota // see keys, states, reasons and histories
	SeeResults                    // see stored results, which may hold personal data
	Decide                        // resolve operations, and scan the table for a hash
	Redrive                       // receive dead letters and send them back
	SeeBodies                     // see dead letters' bodies and attributes, which may hold personal data
)

// A Person is who sent a request.
type Person struct {
	// Name goes into the audit trail, and must differ between people. A person without a name can only See.
	Name   string
	Rights Rights
}

func (p Person) may(rights Rights) bool { return p.Rights&rights == rights }

const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"

// ServeHTTP implements [http.Handler].
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Security-Policy", contentPolicy)
	// With no-referrer, browsers post "Origin: null", which fails the CSRF check on a host without TLS.
	w.Header().Set("Referrer-Policy", "same-origin")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	switch {
	case !c.knowsHost(hostName(r.Host)):
		http.Error(w, "Unknown host name. If it is yours, add it to Config.Hosts.", http.StatusMisdirectedRequest)
	case c.origins.Check(r) != nil:
		http.Error(w, "This request came from another site. Nothing was changed.", http.StatusForbidden)
	case c.session != nil && !c.session.admit(w, r):
		http.Error(w, "Open the address that the console printed. It works once: "+
			"restart the console to sign in another browser.", http.StatusUnauthorized)
	case c.session != nil && r.URL.Query().Has("token"):
		redirect(w, "./")
	case r.URL.Path == "": // Relative links need the slash after the prefix.
		prefix, _, _ := strings.Cut(r.RequestURI, "?")
		if strings.HasSuffix(prefix, "/") {
			http.Error(w, "Give http.StripPrefix the prefix without its last slash.", http.StatusInternalServerError)
			return
		}
		redirect(w, "./"+path.Base(prefix)+"/")
	default:
		c.mux.ServeHTTP(w, r)
	}
}

// knowsHost stops DNS rebinding, in which a foreign site points its own name at the console and passes as same-origin.
func (c *Console) knowsHost(name string) bool {
	if len(c.cfg.Hosts) == 0 {
		return isLoopback(name)
	}
	return slices.ContainsFunc(c.cfg.Hosts, func(host string) bool { return hostName(host) == name })
}

func hostName(hostPort string) string { return strings.ToLower((&url.URL{Host: hostPort}).Hostname()) }

func isLoopback(name string) bool { return name == "localhost" || net.ParseIP(name).IsLoopback() }

// identify returns the person with the rights that they can use on this console.
func (c *Console) identify(r *http.Request) (Person, error) {
	if c.cfg.Who == nil {
		// Any program can send "Host: localhost", so the peer must be local too, and must not be a proxy.
		proxied := r.Header.Get("Forwarded") != "" || r.Header.Get("X-Forwarded-For") != ""
		if proxied || !isLoopback(hostName(r.RemoteAddr)) {
			return Person{}, errors.New("without Config.Who, the console serves only this machine")
		}
		return Person{Rights: See}, nil
	}
	p, err := c.cfg.Who(r)
	if p.Name == "" || c.client.AuditSink == nil {
		p.Rights &= See // The other rights need an audit entry.
	}
	return p, err
}

// redirect keeps the location relative. [http.Redirect] would resolve it against the path without its prefix.
func redirect(w http.ResponseWriter, location string) {
	w.Header().Set("Location", location)
	w.WriteHeader(http.StatusSeeOther)
}
