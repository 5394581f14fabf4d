package idempotency

import (
	"crypto/x509"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// An empty Caller tells nobody apart: the sender is a guest, or the login runs after the middleware. Its answer is
// therefore bound to the request's credentials, and has no cookies. The credentials are no part of the answer's name,
// or a retry with a refreshed token would run the handler again.

// credentialHeaders are the common headers that identify a sender.
var credentialHeaders = []string{"Authorization", "X-Api-Key", "Cookie"}

// certificateOf returns the client's own certificate, or nil.
func certificateOf(r *http.Request) *x509.Certificate {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil
	}
	return r.TLS.PeerCertificates[0]
}

// kindOfCredentials names the first kind of credentials that a request has, or returns "".
func kindOfCredentials(r *http.Request) string {
	if certificateOf(r) != nil {
		return "client certificate"
	}
	for _, name := range credentialHeaders {
		if r.Header.Get(name) != "" {
			return name
		}
	}
	return ""
}

// credentialsDigest returns the digest of all credentials of a request, which may have none. The key is its salt: Redis
// does not have the key, so reading Redis is not enough to try out passwords.
func credentialsDigest(r *http.Request, k key) string {
	parts := []string{k.plain}
	for _, name := range credentialHeaders {
		values := r.Header.Values(name)
		if name == "Cookie" {
			values = normalCookies(values)
		}
		parts = append(parts, digest(values...))
	}
	if certificate := certificateOf(r); certificate != nil {
		parts = append(parts, string(certificate.Raw))
	}
	return digest(parts...)
}

// normalCookies returns the cookies of the lines in one form: clients, proxies and HTTP/2 divide and order them as they
// like. Cookies of one name keep their order, which decides the one that a server takes. Unlike [http.Request.Cookies],
// it drops nothing that is malformed, since that may be a credential too.
func normalCookies(lines []string) (cookies []string) {
	for cookie := range strings.SplitSeq(strings.Join(lines, ";"), ";") {
		switch cookie = strings.Trim(cookie, " \t"); {
		case cookie == "":
		case !strings.Contains(cookie, "=") || strings.Count(cookie, `"`)%2 != 0:
			return lines // it may be a part of a value with a semicolon
		default:
			cookies = append(cookies, cookie)
		}
	}
	nameOf := func(cookie string) string {
		name, _, _ := strings.Cut(cookie, "=")
		return strings.ToLower(strings.TrimSpace(name)) // some servers ignore the case
	}
	slices.SortStableFunc(cookies, func(a, b string) int { return strings.Compare(nameOf(a), nameOf(b)) })
	return cookies
}

// shareable returns the answer as retries may get it. Guests without credentials all look alike, so a cookie would
// give one the session of another.
func (x *exchange) shareable(a *answer) *answer {
	if x.caller != "" {
		return a
	}
	shared := *a
	shared.Head = a.Head.Clone()
	maps.DeleteFunc(shared.Head, func(name string, _ []string) bool {
		return strings.EqualFold(strings.TrimPrefix(name, http.TrailerPrefix), "Set-Cookie")
	})
	// Without the handler's cookies, nothing takes the place of those that outer middleware sets for the retry.
	shared.Replaced = slices.DeleteFunc(slices.Clone(a.Replaced), func(name string) bool {
		return len(a.Head[name]) > len(shared.Head[name])
	})
	return &shared
}
