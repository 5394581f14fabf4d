package s3test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"

	"github.com/tus/tusd/v2/pkg/handler"
	"golang.org/x/exp/slog"
)

// An instance is one tusd of several that have their uploads in one bucket.
type instance struct{ http.Handler }

var quiet = slog.New(slog.NewTextHandler(io.Discard, nil))

func serveWith(composer *handler.StoreComposer) (http.Handler, error) {
	tusd, err := handler.NewHandler(handler.Config{
		StoreComposer: composer,
		BasePath:      "/files/",
		Logger:        quiet,
	})
	if err != nil {
		return nil, err
	}
	return http.StripPrefix("/files/", tusd), nil
}

func request(method, url string, body io.Reader, headers ...string) *http.Request {
	r := httptest.NewRequest(method, url, body)
	r.RequestURI = ""
	r.Header.Set("Tus-Resumable", "1.0.0")
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return r
}

func patch(url, offset string, body io.Reader) *http.Request {
	return request("PATCH", url, body, "Upload-Offset", offset, "Content-Type", "application/offset+octet-stream")
}

// serve answers a request as a server does, which ends its context.
func (i instance) serve(r *http.Request) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	answer := httptest.NewRecorder()
	i.ServeHTTP(answer, r.WithContext(ctx))
	return answer
}

func (i instance) inBackground(r *http.Request) <-chan *httptest.ResponseRecorder {
	answers := make(chan *httptest.ResponseRecorder, 1)
	go func() { answers <- i.serve(r) }()
	return answers
}
