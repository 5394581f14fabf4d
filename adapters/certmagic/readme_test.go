package certmagiclock_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/redistest"
)

// imitation takes the place of certmagic.HTTPS, without its ports and its certificate authority.
const imitation = `
func obtain(names []string, _ http.Handler) string {
	config := certmagic.NewDefault()
	config.Issuers = []certmagic.Issuer{authority{}}
	return fmt.Sprint("obtained: ", config.ObtainCertSync(context.Background(), names[0]))
}

type authority struct{}

func (authority) IssuerKey() string { return "authority" }

func (authority) Issue(context.Context, *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	fmt.Println("the authority issues")
	time.Sleep(time.Second)
	return &certmagic.IssuedCertificate{Certificate: []byte("certificate")}, nil
}
`

func TestReadmeProgramObtainsOneCertificate(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md", `"/shared/certificates"`, strconv.Quote(t.TempDir()),
		"import (", `import ("context"; "crypto/x509"; "time"`, "func main()", imitation+"func main()",
		"log.Fatal(certmagic.HTTPS(", "log.Print(obtain(")
	runs := program.StartFive(redistest.Start(t).Addr, "")
	for _, r := range runs {
		require.NoError(t, r.Wait())
	}
	output := redistest.Output(runs...)
	require.Equal(t, len(runs), strings.Count(output, "obtained: <nil>"), output)
	require.Equal(t, 1, strings.Count(output, "the authority issues"), output)
}
