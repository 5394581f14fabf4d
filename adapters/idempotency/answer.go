package idempotency

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
)

// An answer is a handler's recorded response. It implements [http.ResponseWriter] and is stored in Redis as JSON.
type answer struct {
	Request string // the digest of the request that it belongs to
	Status  int
	Head    http.Header
	Body    []byte
}

func (a *answer) Header() http.Header { return a.Head }

func (a *answer) WriteHeader(status int) {
	if a.Status == 0 && status >= http.StatusOK { // a 1xx status only announces the response
		a.Status = status
	}
}

func (a *answer) Write(p []byte) (int, error) {
	a.WriteHeader(http.StatusOK)
	a.Body = append(a.Body, p...)
	return len(p), nil
}

// final reports whether the response is final. If it is not, the client may try again.
func (a *answer) final() bool {
	return a.Status < http.StatusInternalServerError && a.Status != http.StatusTooManyRequests
}

func (a *answer) send(w http.ResponseWriter) {
	maps.Copy(w.Header(), a.Head)
	w.WriteHeader(a.Status)
	_, _ = w.Write(a.Body) // the client may be gone
}

func (c *Config) find(ctx context.Context, name string) (*answer, error) {
	value, err := c.Redis.Get(ctx, "idempotency:answer:"+name).Bytes()
	if err != nil {
		return nil, err
	}
	a := new(answer)
	return a, json.Unmarshal(value, a)
}

// keep stores an answer. If a lost lock has led to two answers, the first one stays.
func (c *Config) keep(ctx context.Context, name string, a *answer) error {
	value, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return c.Redis.SetNX(ctx, "idempotency:answer:"+name, value, c.Lifetime).Err()
}
