package tusdlock

import (
	"bytes"
	"io"
	"os"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/tus/tusd/v2/pkg/handler"
)

// s3Settings are those fields of an s3store that decide how it cuts a write into parts, and where it keeps them.
type s3Settings struct {
	minPart, preferredPart, maxParts int64
	tempDir                          string
}

// s3SettingsOf reads s3store's exported fields by name, because an import would add the AWS SDK to every program. If a
// wrapper hides them, it returns s3store's defaults.
func s3SettingsOf(store handler.DataStore) s3Settings {
	settings := s3Settings{minPart: 5 << 20, preferredPart: 50 << 20, maxParts: 10000}
	value := reflect.Indirect(reflect.ValueOf(store))
	if value.Kind() != reflect.Struct {
		return settings
	}
	readField(value, "MinPartSize", &settings.minPart)
	readField(value, "PreferredPartSize", &settings.preferredPart)
	readField(value, "MaxMultipartParts", &settings.maxParts)
	readField(value, "TemporaryDirectory", &settings.tempDir)
	return settings
}

// readField copies an exported field, if the struct has one of that name and type, and it is set.
func readField[T any](from reflect.Value, name string, to *T) {
	if field, found := from.Type().FieldByName(name); found && field.Type == reflect.TypeFor[T]() {
		if value, err := from.FieldByIndexErr(field.Index); err == nil && !value.IsZero() {
			*to = value.Interface().(T)
		}
	}
}

// room returns how many bytes s3store can send as one piece at an offset of an upload, and how many in each write after it.
func (s s3Settings) room(size, offset int64) (first, later int64) {
	part := max(s.preferredPart, (size-1)/s.maxParts+1)
	if offset > 0 && part >= 2*s.minPart {
		return part - (s.minPart - 1), part // there may be a tail, and s3store does not tell
	}
	return part - offset%part, part // exact if all parts have one size
}

// A piece is what one write hands to s3store. It calls whenFull as soon as the store has read all that fits.
type piece struct {
	src        io.Reader
	room, read int64
	whenFull   func()
	begun      bool // the store has asked for bytes
}

func (p *piece) Read(buf []byte) (int, error) {
	p.begun = true
	if p.read == p.room {
		return 0, io.EOF
	}
	n, err := p.src.Read(buf[:min(int64(len(buf)), p.room-p.read)])
	if p.read += int64(n); p.read == p.room {
		p.whenFull()
	}
	return n, err
}

// A patientBody does not count the wait for S3 against the client.
type patientBody struct{ io.Reader }

// renewDeadlines relies on tusd, which does that after each read. An empty one takes nothing from the connection.
func (b patientBody) renewDeadlines() error {
	_, err := b.Reader.Read(nil)
	return err
}

func (b patientBody) Read(buf []byte) (int, error) {
	if err := b.renewDeadlines(); err != nil {
		return 0, err
	}
	return b.Reader.Read(buf)
}

// A readAhead goes on receiving a request's body while a piece is on its way to S3. It keeps those bytes in a temporary
// file, as s3store would. Without a file it keeps one buffer, and the client waits.
type readAhead struct {
	body io.Reader
	dir  string

	running  sync.WaitGroup
	stopping atomic.Bool

	// These belong to the goroutine until stop has returned.
	file   *os.File
	inFile int64
	rest   []byte // follows the bytes in the file
	err    error  // the body has ended with it
}

// start receives up to limit bytes in the background. Those of the last time must have been read.
func (r *readAhead) start(limit int64) {
	r.inFile, r.rest = 0, nil
	r.stopping.Store(false)
	r.running.Go(func() {
		buf := make([]byte, 32<<10)
		for r.err == nil && r.inFile < limit && (r.inFile == 0 || !r.stopping.Load()) {
			var n int
			n, r.err = r.body.Read(buf[:min(int64(len(buf)), limit-r.inFile)])
			if n > 0 && !r.keep(buf[:n]) {
				r.rest = buf[:n]
				return
			}
		}
	})
}

func (r *readAhead) keep(data []byte) bool {
	if r.file == nil {
		if os.Getenv("TUSD_S3STORE_TEMP_MEMORY") == "1" { // keeps s3store off the disk
			return false
		}
		file, err := os.CreateTemp(r.dir, "tusd-s3-tmp-")
		if err != nil {
			return false
		}
		r.file = file
	}
	if _, err := r.file.WriteAt(data, r.inFile); err != nil {
		return false
	}
	r.inFile += int64(len(data))
	return true
}

// stop waits until the body has yielded a byte or has ended, and returns what is left of it, or nil if that is nothing.
func (r *readAhead) stop() io.Reader {
	r.stopping.Store(true)
	r.running.Wait()
	if r.inFile == 0 && len(r.rest) == 0 && r.err == io.EOF {
		return nil
	}
	left := r.body
	if r.err != nil {
		left = endedReader{r.err}
	}
	return io.MultiReader(io.NewSectionReader(r.file, 0, r.inFile), bytes.NewReader(r.rest), left)
}

// close returns when the body is no longer read, as a handler must.
func (r *readAhead) close() {
	r.stop()
	if r.file != nil {
		_ = r.file.Close()
		_ = os.Remove(r.file.Name())
	}
}

type endedReader struct{ err error }

func (e endedReader) Read([]byte) (int, error) { return 0, e.err }
