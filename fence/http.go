package fence

import (
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Header carries a lock's fencing token to a service that checks it. Its value is the token, a space, and the resource
// name. Spaces, percent signs and non-ASCII characters in the name are percent-encoded as in a URL:
//
//	Lock-Token: 1795317900112233 order:42
//
// WebDAV has a header of this name too, with another meaning.
const Header = "Lock-Token"

// FromRequest returns the resource and the token from the request's header, for a service that checks the token in its
// storage with [Check] or [Eval]. Without the header the token is 0, which both refuse. The client chooses the resource
// name, so verify that it matches the subject of the request.
func FromRequest(r *http.Request) (resource string, token int64, err error) {
	values := r.Header.Values(Header)
	if len(values) == 0 {
		return "", 0, nil
	}
	number, name, _ := strings.Cut(values[0], " ")
	token, err = strconv.ParseInt(number, 10, 64)
	if err == nil {
		resource, err = url.PathUnescape(name)
	}
	if err == nil {
		err = valid(resource, token)
	}
	if len(values) > 1 {
		return "", 0, invalid("the request has %d headers %s: want one", len(values), Header)
	}
	if err != nil {
		return "", 0, invalid("the header %s is %.256q: want a token and a name, such as 1795317900112233 order:42", Header, values[0])
	}
	return resource, token, nil
}

// Handler lets a request through to Next unless its token is stale. Requests for the same
// resource are served one after another. Next gets the original writer, so it can flush and hijack; its turn ends
// when it returns. Handler itself answers
//
//	400 Bad Request            the header is malformed
//	412 Precondition Failed    the token is stale
//	428 Precondition Required  there is no header
//	503 Service Unavailable    the request ended before it was its turn
//
// with a line of text. If a service has several processes, each would see only some of the tokens. In that case, get
// the token with [FromRequest] and check it in the storage that they all write to.
type Handler struct {
	Next     http.Handler
	Guard    *Guard // may be shared with other handlers; default: one of its own
	Optional bool   // lets requests without the header through; default: 428

	own Guard
}

// ServeHTTP serves a request.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	resource, token, err := FromRequest(r)
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	case token == 0 && h.Optional:
		h.Next.ServeHTTP(w, r)
		return
	case token == 0:
		http.Error(w, "fence: the header "+Header+" is missing", http.StatusPreconditionRequired)
		return
	}
	guard := h.Guard
	if guard == nil {
		guard = &h.own
	}
	err = guard.Do(r.Context(), resource, token, func() error {
		h.Next.ServeHTTP(w, r)
		return nil
	})
	switch {
	case errors.Is(err, ErrStale):
		http.Error(w, err.Error(), http.StatusPreconditionFailed)
	case err != nil:
		http.Error(w, "fence: the request ended before it was its turn", http.StatusServiceUnavailable)
	}
}

// Transport adds the header to each request whose context belongs to a lock, such as a context from
// [redislock.LockManager.Do] or [redislock.Lock.Context]. It uses the lock that [LockOf] returns, so never a permit. A
// request that already has the header is sent unchanged. The request fails if the lock was not acquired.
//
// The recipient of a request learns the lock's key, so use Transport for clients that talk to your own services.
//
// [http.Client.CloseIdleConnections] does not reach Base: call that method on Base itself.
type Transport struct {
	Base http.RoundTripper // default: [http.DefaultTransport]
}

// RoundTrip sends a request.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	base := t.Base
	if base == nil {
		base = http.DefaultTransport
	}
	lock := LockOf(r.Context())
	if lock == nil || r.Header.Get(Header) != "" {
		return base.RoundTrip(r)
	}
	resource, token := lock.Key(), lock.Token()
	if err := valid(resource, token); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	r = r.Clone(r.Context())
	r.Header.Set(Header, strconv.FormatInt(token, 10)+" "+url.PathEscape(resource))
	return base.RoundTrip(r)
}
