// Package redact hides the secrets in URLs, for logs, errors and reports.
package redact

import "strings"

// Mask replaces a secret.
const Mask = "[redacted]"

// URL hides the user, the password and every query value of the URL in text, because each may be a token. The URL
// need not be valid.
func URL(text string) string {
	scheme, rest, ok := strings.Cut(text, "://")
	if !ok {
		return text
	}
	authority, _, _ := strings.Cut(rest, "/")
	if at := strings.LastIndexByte(authority, '@'); at >= 0 {
		if strings.Contains(authority[:at], "?") { // a password with ?, or a query with @
			return scheme + "://" + Mask
		}
		rest = Mask + rest[at:]
	}
	if path, query, ok := strings.Cut(rest, "?"); ok {
		parts := strings.Split(query, "&")
		for n, part := range parts {
			if name, value, _ := strings.Cut(part, "="); strings.Trim(value, "=") != "" {
				parts[n] = name + "=" + Mask
			} else { // a token without a name, perhaps in Base64
				parts[n] = Mask
			}
		}
		rest = path + "?" + strings.Join(parts, "&")
	}
	return scheme + "://" + rest
}
