package certmagiclock_test

import (
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// imitation takes the place of certmagic.HTTPS, without its ports and its certificate authority.
const imitation = `
func obtain(names []string, _ http.Handler) error {
	config := certmagic.NewDefault()
	config.Issuers = []certmagic.Issuer{authority{}}
	fmt.Println("obtained:", config.ObtainCertSync(context.Background(), names[0]))
	select {}
}

type authority struct{}

func (authority) IssuerKey() string { return "authority" }

func (authority) Issue(context.Context, *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	fmt.Println("the authority issues")
	WORK
	return &certmagic.IssuedCertificate{Certificate: []byte("certificate")}, nil
}
`

// buildReadme returns the README's program, with an authority that does work.
func buildReadme(t *testing.T, work string, changes ...string) *redistest.Program {
	return redistest.BuildReadme(t, "README.md", append(changes, `"/shared/certificates"`, strconv.Quote(t.TempDir()),
		"import (", `import ("crypto/x509"`, "func main()", imitation+"var stopping = make(chan bool)\nfunc main()",
		"certmagic.HTTPS(", "obtain(", "<-ctx.Done()", "<-ctx.Done(); close(stopping)", "WORK", work)...)
}

func TestReadmeProgramFinishesACertificateOnSIGTERM(t *testing.T) {
	t.Parallel()
	program := buildReadme(t, `log.Print("works"); <-stopping; time.Sleep(300*time.Millisecond); log.Print("has worked")`)
	adaptertest.RequireWorkOutlastsSIGTERM(t, program, nil)
}

func TestReadmeProgramObtainsOneCertificate(t *testing.T) {
	t.Parallel()
	runs := buildReadme(t, "time.Sleep(time.Second)").StartFive(redistest.Start(t).Addr, "")
	redistest.Await("obtained:", len(runs), runs...)
	for _, r := range runs {
		r.Signal(syscall.SIGTERM)
		require.NoError(t, r.Wait())
	}
	output := redistest.Output(runs...)
	require.Equal(t, len(runs), strings.Count(output, "obtained: <nil>"), output)
	require.Equal(t, 1, strings.Count(output, "the authority issues"), output)
}

func TestReadmeProgramFailsIfItCutsAnAttemptShort(t *testing.T) {
	t.Parallel()
	run := buildReadme(t, "time.Sleep(time.Hour)", "20*time.Second", "time.Millisecond").Start(redistest.Start(t).Addr, "")
	redistest.Await("the authority issues", 1, run)
	run.Signal(syscall.SIGTERM)
	require.ErrorContains(t, run.Wait(), "exit status 1")
}

func TestReadmeProgramSucceedsIfOnlyAReleaseFails(t *testing.T) {
	t.Parallel()
	const stopRedis = "redis.NewClient(&redis.Options{Addr: redisAddr(), MaxRetries: -1}).ShutdownNoSave(context.Background())"
	run := buildReadme(t, stopRedis, "20*time.Second", "time.Millisecond").Start(redistest.Start(t).Addr, "")
	redistest.Await("obtained: <nil>", 1, run)
	run.Signal(syscall.SIGTERM)
	require.NoError(t, run.Wait())
	require.Contains(t, redistest.Output(run), "releases that Redis has not confirmed")
}
