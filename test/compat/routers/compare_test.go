package routers

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	ginsessions "github.com/gin-contrib/sessions"
	"github.com/gin-contrib/sessions/cookie"
	"github.com/gin-gonic/gin"
	"github.com/gorilla/sessions"
	echo4 "github.com/labstack/echo/v4"
	middleware4 "github.com/labstack/echo/v4/middleware"
	echo5 "github.com/labstack/echo/v5"
	middleware5 "github.com/labstack/echo/v5/middleware"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

const deadline = 10 * time.Second // of the layouts

var sessionSecret = []byte("the secret of the test's cookies")

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// shop is a service that keeps each user's cart in a cookie session.
func shop(w http.ResponseWriter, r *http.Request, cart any, save func(cart string) error) error {
	things, _ := cart.(string)
	action := r.URL.RawQuery
	switch action {
	case "panic":
		panic("a fault")
	case "timeout":
		outlast(r)
		return r.Context().Err()
	case "clear":
		defer w.WriteHeader(http.StatusNoContent)
		return save("")
	}
	things += userOf(r) + "'s " + action + ";"
	if err := save(things); err != nil {
		return err
	}
	switch action {
	case "gift":
		http.SetCookie(w, &http.Cookie{Name: "wrapped", Value: userOf(r)})
		w.WriteHeader(http.StatusCreated)
	case "debt":
		w.WriteHeader(http.StatusPaymentRequired)
	}
	_, err := io.WriteString(w, things)
	return err
}

func gorillaShop(w http.ResponseWriter, r *http.Request) error {
	s := must(sessions.NewCookieStore(sessionSecret).New(r, "session"))
	s.Options.Secure = false
	return shop(w, r, s.Values["cart"], func(cart string) error { s.Values["cart"] = cart; return s.Save(r, w) })
}

// shops return the shop on a router without the middleware, and in the router's layout.
var shops = map[string]func(*redislocktest.Manager) (plain, layout http.Handler){
	"net/http": func(locks *redislocktest.Manager) (_, _ http.Handler) {
		routes := http.NewServeMux()
		routes.HandleFunc("POST /cart", func(w http.ResponseWriter, r *http.Request) {
			if gorillaShop(w, r) != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		plain := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer func() {
				if recover() != nil {
					w.WriteHeader(http.StatusInternalServerError)
				}
			}()
			http.TimeoutHandler(routes, deadline, "").ServeHTTP(w, r)
		})
		return plain, must(protect(routes, locks.LockManager, locks.Client()))
	},
	"Echo 4": func(locks *redislocktest.Manager) (_, _ http.Handler) {
		plain, layout := echo4.New(), must(newEcho(locks.LockManager, locks.Client()))
		plain.Use(middleware4.Recover(), middleware4.ContextTimeout(deadline))
		for _, e := range []*echo4.Echo{plain, layout} {
			e.Logger.SetOutput(io.Discard)
			e.POST("/cart", func(c echo4.Context) error { return gorillaShop(c.Response(), c.Request()) })
		}
		return plain, layout
	},
	"Echo 5": func(locks *redislocktest.Manager) (_, _ http.Handler) {
		plain, layout := echo5.New(), must(newEcho5(locks.LockManager, locks.Client()))
		plain.Use(middleware5.Recover(), middleware5.ContextTimeout(deadline))
		for _, e := range []*echo5.Echo{plain, layout} {
			e.Logger = slog.New(slog.DiscardHandler)
			e.POST("/cart", func(c *echo5.Context) error { return gorillaShop(c.Response(), c.Request()) })
		}
		return plain, layout
	},
	"Gin": func(locks *redislocktest.Manager) (_, _ http.Handler) {
		plain, layout := gin.New(), must(newGin(locks.LockManager, locks.Client()))
		plain.Use(gin.Recovery(), func(c *gin.Context) {
			ctx, cancel := context.WithTimeout(c.Request.Context(), deadline)
			defer cancel()
			c.Request = c.Request.WithContext(ctx)
			c.Next()
		})
		store := cookie.NewStore(sessionSecret)
		store.Options(ginsessions.Options{Path: "/"})
		for _, g := range []*gin.Engine{plain, layout} {
			useBeforeLast(g, ginsessions.Sessions("session", store))
			g.POST("/cart", func(c *gin.Context) {
				s := ginsessions.Default(c)
				if shop(c.Writer, c.Request, s.Get("cart"), func(cart string) error { s.Set("cart", cart); return s.Save() }) != nil {
					c.Status(http.StatusServiceUnavailable)
				}
			})
		}
		return plain, layout
	},
}

// useBeforeLast adds middleware where the layout has its login: before once.
func useBeforeLast(g *gin.Engine, h gin.HandlerFunc) {
	g.Handlers = slices.Insert(g.Handlers, len(g.Handlers)-1, h)
}

// visit returns the replies that two users get, who use the same keys. Each visit begins at the same fake time, which
// is a part of the cookies.
func visit(t *testing.T, r request, service func(*redislocktest.Manager) http.Handler) (replies []reply) {
	synctest.Test(t, func(t *testing.T) {
		client := serve(t, service(redislocktest.New(t)))
		jars := map[string]http.CookieJar{"ann": must(cookiejar.New(nil)), "bob": must(cookiejar.New(nil))}
		for i, path := range []string{"/cart?tea", "/cart?gift", "/cart?debt", "/cart?clear", "/other", "/cart?panic", "/cart?timeout", "/cart?milk"} {
			for _, user := range []string{"ann", "bob"} {
				r.user, r.path, r.key, client.Jar = user, path, fmt.Sprint(i), jars[user]
				got := r.send(t, client)
				got.compressed = false // only the layouts compress
				replies = append(replies, got)
			}
		}
		time.Sleep(time.Second) // for a handler behind http.TimeoutHandler
	})
	return replies
}

func TestFirstRequestsAreAnsweredAsWithoutTheMiddleware(t *testing.T) {
	addUsers(t)
	adaptertest.DefaultTranscript(t)
	for router, both := range shops {
		t.Run(router, func(t *testing.T) {
			want := visit(t, request{}, func(locks *redislocktest.Manager) http.Handler {
				plain, _ := both(locks)
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { r, _ = login(r); plain.ServeHTTP(w, r) })
			})
			require.Equal(t, "bob's tea;bob's gift;", want[3].body, "the session works")
			for _, r := range []request{{}, {gzip: true}, {noKey: true}, {noKey: true, gzip: true}} {
				got := visit(t, r, func(locks *redislocktest.Manager) http.Handler { _, layout := both(locks); return layout })
				require.Equal(t, want, got, "%+v", r)
			}
		})
	}
}

// Whoever shares a Caller and a key would otherwise share the session.
func TestGinSessionCookieIsNotReplayed(t *testing.T) {
	addUsers(t)
	synctest.Test(t, func(t *testing.T) {
		_, layout := shops["Gin"](redislocktest.New(t))
		client, r := serve(t, layout), request{path: "/cart?gift"}
		require.Len(t, r.send(t, client).cookies, 2)
		require.Equal(t, []string{"wrapped=ann"}, r.send(t, client).cookies)
	})
}

func TestPanicInGinsLoginIsNoSuccess(t *testing.T) {
	addUsers(t)
	for _, fault := range []any{"a claim is missing", syscall.ECONNRESET} { // Gin takes the second for a client's disconnect
		synctest.Test(t, func(t *testing.T) {
			locks := redislocktest.New(t)
			g := must(newGin(locks.LockManager, locks.Client()))
			useBeforeLast(g, func(*gin.Context) { panic(fault) })
			g.POST("/orders", func(*gin.Context) {})
			for _, r := range []request{{}, {gzip: true}} {
				require.Equal(t, http.StatusInternalServerError, r.send(t, serve(t, g)).status, "%v, %+v", fault, r)
			}
		})
	}
}

func TestGinsMiddlewareMayAnswerAnUnknownRoute(t *testing.T) {
	addUsers(t)
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		g := must(newGin(locks.LockManager, locks.Client()))
		g.Use(func(c *gin.Context) {
			if c.Next(); c.Writer.Status() == http.StatusNotFound {
				c.JSON(http.StatusNotFound, gin.H{"error": "not found"})
			}
		})
		for _, r := range []request{{}, {noKey: true}} {
			require.Equal(t, `{"error":"not found"}`, r.send(t, serve(t, g)).body)
		}
	})
}

// An error handler may write nothing for a cancelled request. The error would then be stored as a 200.
func TestEchosErrorHandlerGetsALiveContext(t *testing.T) {
	addUsers(t)
	refuse := func(w http.ResponseWriter, r *http.Request) {
		if r.Context().Err() == nil {
			w.WriteHeader(http.StatusPaymentRequired)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		e4, e5 := must(newEcho(locks.LockManager, locks.Client())), must(newEcho5(locks.LockManager, locks.Client()))
		e4.HTTPErrorHandler = func(_ error, c echo4.Context) { refuse(c.Response(), c.Request()) }
		e5.HTTPErrorHandler = func(c *echo5.Context, _ error) { refuse(c.Response(), c.Request()) }
		e4.POST("/orders", func(echo4.Context) error { return io.EOF })
		e5.POST("/orders", func(*echo5.Context) error { return io.EOF })
		for name, e := range map[string]http.Handler{"echo4": e4, "echo5": e5} {
			require.Equal(t, http.StatusPaymentRequired, request{key: name}.send(t, serve(t, e)).status, name)
		}
	})
}
