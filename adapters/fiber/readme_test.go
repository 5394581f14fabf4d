package fiberlock_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// imitation takes the place of fiber's storage for Redis, whose module requires Docker's.
const imitation = `
type imitation struct {
	fiber.Storage
	client *redis.Client
}

func (s imitation) GetWithContext(ctx context.Context, key string) ([]byte, error) {
	value, err := s.client.Get(ctx, key).Bytes()
	if err == redis.Nil {
		return nil, nil
	}
	return value, err
}

func (s imitation) SetWithContext(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	return s.client.Set(ctx, key, value, ttl).Err()
}
`

// cart adds routes with a cookie session, and one that never responds.
const cart = `
	app.All("/cart/:thing", func(c fiber.Ctx) error {
		s := session.FromContext(c)
		things, _ := s.Get("cart").(string)
		things += fmt.Sprintf("%s %s's %s;", c.Method(), userOf(c), c.Params("thing"))
		s.Set("cart", things)
		c.Cookie(&fiber.Cookie{Name: "last", Value: c.Params("thing")})
		switch c.Params("thing") {
		case "debt":
			return fiber.ErrPaymentRequired
		case "panic":
			panic("a fault")
		}
		return c.Status(201).SendString(things)
	})
	app.Post("/stuck", func(fiber.Ctx) error { log.Print("is stuck"); select {} })
`

// sessions adds the middleware for sessions. Their IDs are the same in each run.
const sessions = `
	var ids atomic.Int32
	app.Use(session.New(session.Config{CookieSessionOnly: true, KeyGenerator: func() string { return fmt.Sprint("id", ids.Add(1)) }}))
`

// buildReadme returns the README's program, with changes as for [redistest.BuildReadme].
func buildReadme(t *testing.T, changes ...string) *redistest.Program {
	return redistest.BuildReadme(t, "README.md", append(changes,
		`storage "github.com/gofiber/storage/redis/v3"`, "", "func main()", imitation+"func main()",
		"storage.NewFromConnection(client)", "imitation{client: client}")...)
}

// buildWorker returns the program without a login. Its handler also does work.
func buildWorker(t *testing.T, work string) *redistest.Program {
	return buildReadme(t, ", basicauth.New(basicauth.Config{Authorizer: login})", "", "func main()", "var stopping = make(chan bool)\nfunc main()",
		"<-ctx.Done()", "<-ctx.Done(); close(stopping)", "return c.SendString(", `log.Print("works"); `+work+"; return c.SendString(")
}

// ask sends a request such as "POST /orders", always with the same key. It returns the status, the cookies and the body.
func ask(url, user, line string, jar http.CookieJar) string {
	method, path, _ := strings.Cut(line, " ")
	request, err := http.NewRequest(method, url+path, nil)
	if err != nil {
		return err.Error()
	}
	request.SetBasicAuth(user, "secret")
	request.Header.Set("X-Idempotency-Key", "f1d5a3c8-3c8e-4b8e-9d3f-0a1b2c3d4e5f")
	response, err := (&http.Client{Jar: jar}).Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %q %s", response.StatusCode, response.Header["Set-Cookie"], body)
}

func TestReadmeProgramInAService(t *testing.T) {
	t.Parallel()
	program := buildReadme(t, `"syscall"`, `"syscall"; "sync/atomic"; "github.com/gofiber/fiber/v3/middleware/session"`,
		"app.Use(idempotency.", sessions+`if os.Getenv("STAGE") != "" { app.Use(idempotency.`, `app.Post("/orders"`, "}"+cart+`app.Post("/orders"`,
		"shop:prod:", `shop:" + os.Getenv("STAGE") + ":`, "20 * time.Second", "time.Millisecond")
	server := redistest.Start(t)
	start := func(stage string) *redistest.Run { // without a stage, the program has no idempotency middleware
		return program.Start(server.Addr, "", "STAGE="+stage, "PASSWORD_OF_ann=secret", "PASSWORD_OF_bob=secret")
	}
	visit := func(run *redistest.Run) (replies []string) {
		for _, user := range []string{"ann", "bob", "stranger"} {
			jar, err := cookiejar.New(nil)
			require.NoError(t, err)
			for _, line := range []string{"POST /cart/tea", "PUT /cart/tea", "POST /cart/debt", "POST /cart/panic", "POST /other", "POST /orders"} {
				replies = append(replies, ask(run.URL(), user, line, jar))
			}
		}
		return replies
	}
	want, prod := visit(start("")), start("prod")
	require.Contains(t, want[1], "POST ann's tea;PUT ann's tea;", "the session works")
	require.Regexp(t, "^401 ", want[len(want)-1])
	require.Equal(t, want, visit(prod), "first requests")
	require.Equal(t, want, visit(start("staging")), "first requests of a neighbour")

	retry := ask(prod.URL(), "bob", "PUT /cart/tea", nil)
	require.Contains(t, retry, "POST bob's tea;PUT bob's tea;")
	require.NotContains(t, retry, "last=", "cookies are not stored")

	go ask(prod.URL(), "ann", "POST /stuck", nil)
	redistest.Await("is stuck", 1, prod)
	prod.Signal(syscall.SIGTERM)
	require.ErrorContains(t, prod.Wait(), "exit status 1", "it has cut a request short")
}

func TestReadmeProgramExecutesAnOrderOnce(t *testing.T) {
	t.Parallel()
	adaptertest.RequireOneOrder(t, buildWorker(t, "time.Sleep(300*time.Millisecond)"), "X-Idempotency-Key")
}

func TestReadmeProgramFinishesAnOrderOnSIGTERM(t *testing.T) {
	t.Parallel()
	program := buildWorker(t, `<-stopping; time.Sleep(300*time.Millisecond); log.Print("has worked")`)
	answered := make(chan error, 1)
	adaptertest.RequireWorkOutlastsSIGTERM(t, program, func(run *redistest.Run) {
		order, err := http.NewRequest(http.MethodPost, run.URL()+"/orders", nil)
		require.NoError(t, err)
		order.Header.Set("X-Idempotency-Key", "f1d5a3c8-3c8e-4b8e-9d3f-0a1b2c3d4e5f")
		go func() {
			response, err := http.DefaultClient.Do(order)
			if err == nil {
				err = response.Body.Close()
			}
			answered <- err
		}()
	})
	require.NoError(t, <-answered)
}
