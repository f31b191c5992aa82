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

	hiddenURL = "(hidden)"
)

var (
	// urlError matches the start of a *url.Error's text, in which the quotes may have been escaped by quoting it again.
	urlError = regexp.MustCompile(`\b((?:Get|Head|Post|Put|Patch|Delete|Options|parse) \\*")((?:[^"]|\\")*?)(\\*": )`)
	// urlOrigin splits a well-formed URL into its scheme, its host and the rest.
	urlOrigin = regexp.MustCompile(
		`(?is)^( *` + urlScheme + `)` + urlUser + `((?:[\w.-]+|\[[\w:.%]+\])(?::\d+)?)([/?#].*)?$`)
	// url.Parse takes the start of a password that contains a slash for a port, and quotes it.
	invalidPort = regexp.MustCompile(`(invalid port \\*").*?(\\*" after host)`)
	// unescapedPassword matches a user and a password, which may contain a slash. It does not match a host and a port.
	unescapedPassword = regexp.MustCompile(`(://)[^\s"/?#:@\[]*:(?:\d*[^\s"\d/?#@]|[/?#]|\d{6})[^\s"@]*@()`)
	escapedSlash      = regexp.MustCompile(`\\+/`)

	quotedRequestURL = regexp.MustCompile(
		`(` + requestVerb + `\\*" *` + urlScheme + `)` + urlUser + `([^\s"\\/?#]*)(?:[^"]*[^"\\])?`)
	requestURL = regexp.MustCompile(`(` + requestVerb + urlScheme + `)` + urlUser + `([^\s"/?#]*)(?:` + urlRest + `)?`)
	otherURL   = regexp.MustCompile(`(://)` + urlUser + `([^\s"?]*)(?:\?` + urlRest + `)?`)
)

// HideURLSecrets removes the parts of a URL that can be a credential. It cuts a request's URL to its scheme and host,
// because a webhook's secret is its path, and hides all of it if it is malformed. Other URLs lose only their user and
// query, because their path is often the provider's error type (RFC 9457, section 3.1.1).
func HideURLSecrets(text string) string {
	if strings.Contains(text, `\/\`) { // Some JSON encoders escape slashes.
		text = escapedSlash.ReplaceAllString(text, "/")
	}
	if strings.Contains(text, `": `) {
		text = urlError.ReplaceAllStringFunc(text, func(match string) string {
			parts := urlError.FindStringSubmatch(match)
			return parts[1] + originOf(parts[2]) + parts[3]
		})
		text = invalidPort.ReplaceAllString(text, "${1}"+hiddenURL+"${2}")
	}
	if !strings.Contains(text, "://") {
		return text
	}
	for _, pattern := range []*regexp.Regexp{unescapedPassword, quotedRequestURL, requestURL, otherURL} {
		text = pattern.ReplaceAllString(text, "$1$2")
	}
	return text
}

// originOf returns the scheme and host of a request's URL, or a placeholder if it is unclear which part is the host.
func originOf(rawURL string) string {
	parts := urlOrigin.FindStringSubmatch(rawURL)
	switch {
	case rawURL == "":
		return ""
	case parts == nil, strings.Contains(parts[3], "@"): // What looks like the host may be a user and a password.
		return hiddenURL
	}
	return parts[1] + parts[2]
}
