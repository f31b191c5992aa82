package engine

import (
	"regexp"
	"strings"
)

const (
	// These methods and "parse" precede the URL in a *url.Error, and in the errors of most HTTP clients.
	requestVerb = `(?i)\b(?:get|head|post|put|patch|delete|options|parse) `
	urlScheme   = `[a-z][a-z0-9+.-]*://`
	urlUser     = `(?:[^\s"/?#]*@)?`
	// urlRest matches up to the end of an unquoted URL, and leaves the punctuation that follows it.
	urlRest = `[^\s"]*[^\s"\\:,;.)]`
)

var (
	quotedRequestURL = regexp.MustCompile(
		`(` + requestVerb + `\\*" *` + urlScheme + `)` + urlUser + `([^\s"\\/?#]*)(?:[^"]*[^"\\])?`)
	requestURL = regexp.MustCompile(`(` + requestVerb + urlScheme + `)` + urlUser + `([^\s"/?#]*)(?:` + urlRest + `)?`)
	otherURL   = regexp.MustCompile(`(://)` + urlUser + `([^\s"?]*)(?:\?` + urlRest + `)?`)
)

// HideURLSecrets removes the parts of a URL that can be a credential. It cuts a request's URL to its scheme and host,
// because a webhook's secret is its path. Other URLs lose only their user and query, because their path is often the
// provider's error type (RFC 9457, section 3.1.1).
func HideURLSecrets(text string) string {
	if !strings.Contains(text, "://") {
		return text
	}
	for _, pattern := range []*regexp.Regexp{quotedRequestURL, requestURL, otherURL} {
		text = pattern.ReplaceAllString(text, "$1$2")
	}
	return text
}
