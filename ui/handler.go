package redislockui

import (
	"embed"
	"encoding/json"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"time"

	"github.com/redislock/redislock/ui/survey"
)

//go:embed static
var files embed.FS

var static, _ = fs.Sub(files, "static")

// policy allows only the page's own resources, so nothing from a key or a note is ever executed, and nothing is loaded
// from elsewhere.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// ServeHTTP serves the page and its resources. It routes by the last path element only, so the page can be mounted
// under any path, whether or not that prefix is stripped.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	_, name := path.Split(r.URL.Path)
	method := http.MethodGet
	if name == "break" {
		method = http.MethodPost
	}
	if r.Method != method && (r.Method != http.MethodHead || method != http.MethodGet) {
		h.Set("Allow", method)
		http.Error(w, "method not allowed: use "+method, http.StatusMethodNotAllowed)
		return
	}
	switch name {
	case "":
		p.serveIndex(w)
	case "events":
		p.serveEvents(w, r)
	case "locks.json":
		p.serveJSON(w, r)
	case "break":
		p.serveBreak(w, r)
	case "page.js", "plot.js", "page.css", "icon.svg":
		http.ServeFileFS(w, r, static, name)
	default:
		http.NotFound(w, r)
	}
}

var index = template.Must(template.ParseFS(static, "index.html"))

func (p *Page) serveIndex(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	fields := struct{ Title, Pattern string }{p.title, p.shownPattern()}
	_ = index.Execute(w, fields) // fails only if the client is gone
}

// shownPattern returns the pattern in the form of survey.Display, or "" if all keys match.
func (p *Page) shownPattern() string {
	if p.pattern == "*" {
		return ""
	}
	return survey.Display(p.pattern)
}

// serveJSON writes all locks that match the query, without a limit, as an array with one object per line of text. If
// the query names a key, it writes only that key's object, including its waiters.
func (p *Page) serveJSON(w http.ResponseWriter, r *http.Request) {
	wanted, err := wishOf(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	reading, failure := p.current(r.Context())
	if wanted.key == "" && wanted.display != "" {
		if wanted.key, err = keyDisplayedAs(wanted.display, reading); err != nil && failure == nil {
			http.Error(w, err.Error(), http.StatusNotFound)
			return
		}
	}
	g := p.graph()
	var all []survey.State
	switch {
	case wanted.key != "":
		info, err := p.inspect(r.Context(), wanted.key)
		failure = err
		all = append(all, p.stateOf(info, g))
	case failure == nil:
		failure = reading.Err
		for _, l := range p.found(wanted, reading) {
			all = append(all, g.State(l))
		}
	}
	if failure != nil { // a script would mistake a partial answer for a complete one
		http.Error(w, messageOf(failure), http.StatusBadGateway)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	encoder := json.NewEncoder(w)
	if wanted.key != "" {
		_ = encoder.Encode(all[0])
		return
	}
	before := "["
	for _, each := range all {
		fmt.Fprint(w, before)
		_ = encoder.Encode(each)
		before = ","
	}
	if len(all) == 0 {
		fmt.Fprint(w, before)
	}
	fmt.Fprintln(w, "]")
}

const (
	// maxStreams bounds how many browsers view the page at a time.
	maxStreams = 100

	// maxSilence is the time after which an event is sent even if nothing has changed, so that the browser knows that
	// the connection is alive. maxWrite is how long a browser may take to read an event.
	maxSilence = 5 * time.Second
	maxWrite   = 10 * time.Second
)

// serveEvents sends a view at once and after each reading, and also every second if a key is chosen.
func (p *Page) serveEvents(w http.ResponseWriter, r *http.Request) {
	wanted, err := wishOf(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if !p.enter() {
		http.Error(w, "the page is shutting down, or has too many viewers", http.StatusServiceUnavailable)
		return
	}
	defer p.leave()
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // tells proxies not to buffer the stream
	out := http.NewResponseController(w)
	send := func(v *view) error {
		_ = out.SetWriteDeadline(time.Now().Add(maxWrite)) // if the server supports deadlines
		data, err := json.Marshal(v)
		if err == nil {
			_, err = fmt.Fprintf(w, "retry: 1000\ndata: %s\n\n", data)
		}
		if err != nil {
			return err
		}
		return out.Flush()
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var sent time.Time
	for news := true; ; {
		reading, changed, failure := p.latest()
		if wanted.key == "" && wanted.display != "" {
			wanted.key, _ = keyDisplayedAs(wanted.display, reading) // the view says if it is unknown
		}
		if news || wanted.key != "" || time.Since(sent) >= maxSilence {
			if send(p.view(r.Context(), wanted, reading, failure)) != nil {
				return // the client is gone
			}
			sent = time.Now()
		}
		select {
		case <-changed:
			news = true
		case <-tick.C: // a reading may be due
			news = false
		case <-r.Context().Done():
			return
		case <-p.ctx.Done():
			return
		}
	}
}

func (p *Page) enter() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.streams == maxStreams || p.ctx.Err() != nil {
		return false
	}
	p.streams++
	return true
}

func (p *Page) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams--
}
