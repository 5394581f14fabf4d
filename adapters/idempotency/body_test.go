package idempotency_test

import (
	"bytes"
	"fmt"
	"mime/multipart"
	"net/http"
	"os"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/redislocktest"
)

func TestCallerAndHandlerBothReadTheBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		middleware, err := idempotency.New(idempotency.Config{
			Locks: locks.LockManager, Redis: locks.Client(),
			Caller: func(r *http.Request) string { return r.FormValue("user") },
		})
		require.NoError(t, err)
		h := middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.FormValue("order")) }))
		for user, order := range map[string]string{"ann": "tea", "bob": "coffee"} {
			answer := send(h, "key", "user="+user+"&order="+order, "Content-Type", "application/x-www-form-urlencoded")
			require.Equal(t, order, answer.Body.String())
		}
	})
}

// net/http removes the files only of the request that it has passed to the outermost handler.
func TestUploadsLeaveNoTemporaryFiles(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	synctest.Test(t, func(t *testing.T) {
		var body bytes.Buffer
		form := multipart.NewWriter(&body)
		file, err := form.CreateFormFile("photo", "photo.jpg")
		require.NoError(t, err)
		fmt.Fprint(file, "larger than the memory for it")
		require.NoError(t, form.Close())

		files := func() []os.DirEntry {
			entries, err := os.ReadDir(dir)
			require.NoError(t, err)
			return entries
		}
		parse := func(r *http.Request) string {
			require.NoError(t, r.ParseMultipartForm(1))
			require.Len(t, files(), 1)
			return "ann"
		}
		locks := redislocktest.New(t)
		middleware, err := idempotency.New(idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: parse})
		require.NoError(t, err)
		h := middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if parse(r); r.Header.Get("Idempotency-Key") == "panics" {
				panic(http.ErrAbortHandler)
			}
		}))
		require.Equal(t, http.StatusOK, send(h, "returns", body.String(), "Content-Type", form.FormDataContentType()).Code)
		require.Empty(t, files())
		require.Panics(t, func() { send(h, "panics", body.String(), "Content-Type", form.FormDataContentType()) })
		require.Empty(t, files())
	})
}

func TestFormThatIsBuiltAgainIsTheSameRequest(t *testing.T) {
	locks, s := redislocktest.New(t), &shop{status: http.StatusCreated}
	h := instance(t, s, locks)
	upload := func(cut int, files ...[3]string) int { // field, file name, content
		var body bytes.Buffer
		form := multipart.NewWriter(&body) // with a new boundary
		for _, f := range files {
			file, err := form.CreateFormFile(f[0], f[1])
			require.NoError(t, err)
			fmt.Fprint(file, f[2])
		}
		require.NoError(t, form.Close())
		return send(h, "key", body.String()[:body.Len()-cut], "Content-Type", form.FormDataContentType()).Code
	}
	front, back, bill := [3]string{"photo", "1.jpg", "front"}, [3]string{"photo", "2.jpg", "back"}, [3]string{"bill", "a.txt", "paid"}
	require.Equal(t, http.StatusCreated, upload(0, front, back, bill))
	require.Equal(t, http.StatusCreated, upload(0, front, back, bill))
	require.Equal(t, http.StatusCreated, upload(0, bill, front, back))
	for name, status := range map[string]int{
		"order within a field": upload(0, back, front, bill),
		"content":              upload(0, front, back, [3]string{"bill", "a.txt", "due"}),
		"file name":            upload(0, front, back, [3]string{"bill", "b.txt", "paid"}),
		"field":                upload(0, front, back, [3]string{"receipt", "a.txt", "paid"}),
		"fewer fields":         upload(0, front, back),
		"cut short":            upload(10, front, back, bill),
	} {
		require.Equal(t, http.StatusUnprocessableEntity, status, name)
	}
	require.EqualValues(t, 1, s.orders.Load())
}
