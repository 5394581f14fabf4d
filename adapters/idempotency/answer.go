package idempotency

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// An answer is what a handler has contributed to a response. It is stored in Redis as JSON. Headers of outer middleware
// are no part of it: that middleware sets them anew for each request.
type answer struct {
	Request string // the digest of the request that it belongs to
	Form    string `json:",omitempty"` // the request's formDigest
	Service string `json:",omitempty"` // under a sharedName, the digest of its manager's prefix; empty if it is for all
	Sender  string `json:",omitempty"` // the request's credentialsDigest; empty with a Caller, and from earlier releases
	Status  int
	Head    http.Header // the values that the handler has added or set
	Body    []byte

	// Of the headers that outer middleware had set, the handler has added values to these, and replaced or deleted those.
	Extended []string `json:",omitempty"`
	Replaced []string `json:",omitempty"`

	// Raw repeats the headers of Head that are not UTF-8, which a JSON string cannot hold.
	Raw map[string][][]byte `json:",omitempty"`
}

// encode returns the answer as it is stored.
func (a *answer) encode() ([]byte, error) {
	stored := *a
	stored.Raw = make(map[string][][]byte)
	for name, values := range a.Head {
		if slices.ContainsFunc(values, func(value string) bool { return !utf8.ValidString(value) }) {
			for _, value := range values {
				stored.Raw[name] = append(stored.Raw[name], []byte(value))
			}
		}
	}
	return json.Marshal(stored)
}

// decodeAnswer is the inverse of encode.
func decodeAnswer(stored string) (*answer, error) {
	a := &answer{}
	if err := json.Unmarshal([]byte(stored), a); err != nil {
		return nil, err
	}
	for name, values := range a.Head {
		if raw := a.Raw[name]; len(raw) == len(values) {
			for i := range values {
				values[i] = string(raw[i])
			}
		}
	}
	return a, nil
}

// final reports whether the response is the request's outcome. Any other asks the client to send the request again:
// later, elsewhere, or with credentials.
func (a *answer) final() bool {
	switch a.Status {
	case http.StatusTemporaryRedirect, http.StatusPermanentRedirect, http.StatusUnauthorized, http.StatusRequestTimeout,
		http.StatusMisdirectedRequest, http.StatusTooEarly, http.StatusTooManyRequests:
		return false
	}
	if a.Status < http.StatusBadRequest { // here Retry-After says when to ask for the result
		return true
	}
	return a.Status < http.StatusInternalServerError && a.Head.Get("Retry-After") == ""
}

func (a *answer) send(w http.ResponseWriter) {
	head := w.Header()
	for _, name := range a.Replaced {
		delete(head, name)
	}
	for name, values := range a.Head {
		if slices.Contains(a.Extended, name) || accumulates(name) {
			head[name] = slices.Concat(head[name], values)
		} else {
			head[name] = slices.Clone(values)
		}
	}
	w.WriteHeader(a.Status)
	if a.Status != http.StatusNoContent { // even an empty write makes compression announce an encoded body
		_, _ = w.Write(a.Body) // the client may be gone
	}
}

// accumulates reports whether several layers usually add to a header. It decides where an answer does not tell whether
// the handler meant to add or to replace, because outer middleware had not set the header then.
func accumulates(name string) bool { return name == "Set-Cookie" || name == "Vary" || name == "Link" }

// A recorder is the [http.ResponseWriter] of the handler.
type recorder struct {
	conn   *http.ResponseController
	outer  http.Header // as outer middleware has left it
	head   http.Header
	sent   http.Header // head as it was when the status was written
	status int
	body   []byte
	hidden int // an error status that came when status was already fixed at a success

	wrote      bool // the handler has written a status or a body; a flush is neither
	overflowed bool // a flushIgnorer has discarded the body
}

// newRecorder copies the header twice. A handler may also reach w past the recorder, as Gin's sessions do. What it sets
// there is sent, but is no part of the answer.
func newRecorder(w http.ResponseWriter) *recorder {
	return &recorder{conn: http.NewResponseController(w), outer: w.Header().Clone(), head: w.Header().Clone()}
}

// A handler that takes long may move the deadlines of its connection.
func (r *recorder) SetReadDeadline(t time.Time) error  { return r.conn.SetReadDeadline(t) }
func (r *recorder) SetWriteDeadline(t time.Time) error { return r.conn.SetWriteDeadline(t) }

func (r *recorder) Header() http.Header { return r.head }

func (r *recorder) WriteHeader(status int) {
	if status >= http.StatusOK { // a 1xx status only announces the response
		r.fixHeader(status)
		r.wrote = r.wrote || status == r.status // an error that a flush has suppressed is no sign of success
	}
	if status >= http.StatusBadRequest && r.status < http.StatusBadRequest {
		r.hidden = status
	}
}

// fixHeader sets the status and the headers of the response, unless they are set.
func (r *recorder) fixHeader(status int) {
	if r.status == 0 {
		r.status, r.sent = status, r.head.Clone()
	}
}

func (r *recorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	r.body = append(r.body, p...)
	return len(p), nil
}

// isCut reports whether the body is shorter than its Content-Length. A 204 or 304 has no body, whatever it declares.
// Nor has the response to a HEAD, which is never recorded.
func (r *recorder) isCut() bool {
	declared, err := strconv.ParseInt(r.sent.Get("Content-Length"), 10, 64)
	return err == nil && int64(len(r.body)) < declared && r.status != http.StatusNoContent && r.status != http.StatusNotModified
}

// addTrailers adds the only headers that net/http lets a handler set after the status.
func (r *recorder) addTrailers() {
	declared := strings.Split(strings.Join(r.sent["Trailer"], ","), ",")
	for name, values := range r.head {
		declares := func(trailer string) bool { return strings.EqualFold(strings.TrimSpace(trailer), name) }
		if strings.HasPrefix(name, http.TrailerPrefix) || slices.ContainsFunc(declared, declares) {
			r.sent[name] = values
		}
	}
}

// answer returns what the handler has written in response to the request with that digest.
func (r *recorder) answer(request string) *answer {
	r.WriteHeader(http.StatusOK)
	r.addTrailers()
	a := &answer{Request: request, Status: r.status, Head: make(http.Header), Body: r.body}
	for name, values := range r.sent {
		before, had := r.outer[name]
		switch {
		case !had:
			a.Head[name] = values
		case slices.Equal(values, before):
		case len(values) > len(before) && slices.Equal(values[:len(before)], before):
			a.Head[name], a.Extended = values[len(before):], append(a.Extended, name)
		default:
			a.Head[name], a.Replaced = values, append(a.Replaced, name)
		}
	}
	for name := range r.outer {
		if _, kept := r.sent[name]; !kept {
			a.Replaced = append(a.Replaced, name)
		}
	}
	return a
}
