package idempotency

import (
	"encoding/json"
	"log/slog"
	"net/http"
)

// draft is where errors link to, unless the service has documentation of its own.
const draft = "https://datatracker.ietf.org/doc/draft-ietf-httpapi-idempotency-key-header/"

// A problem is the body of an error response (RFC 9457).
type problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail,omitempty"`
}

// refuse responds with an error of the middleware's own.
func (c *Config) refuse(w http.ResponseWriter, status int, title, detail string) {
	head := w.Header()
	head.Del("Content-Length") // it may be meant for another body
	head.Set("Content-Type", "application/problem+json")
	head.Set("X-Content-Type-Options", "nosniff")
	head.Add("Link", "<"+c.Docs+`>; rel="describedby"; type="text/html"`)
	if status == http.StatusConflict || status == http.StatusServiceUnavailable {
		head.Set("Retry-After", "1")
	}
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(problem{c.Docs, title, status, detail}) // the client may be gone
}

// unavailable responds with 503. The cause is for the operator, not for the client.
func (x *exchange) unavailable(cause error) {
	if x.r.Context().Err() == nil {
		x.log.add(x.r.Context(), slog.LevelWarn, "idempotency: a request is refused with status 503", "cause", cause)
	}
	x.refuse(x.w, http.StatusServiceUnavailable, "The server cannot tell whether this request was carried out before", "")
}
