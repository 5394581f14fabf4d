package tusdlock_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// What this package's tests import is in the go.sum of its users too.
func TestProgramsNeedNoAWSSDKForTheAdapter(t *testing.T) {
	list := exec.Command("go", "list", "-deps", "-test", ".")
	list.Stderr = os.Stderr
	packages, err := list.Output()
	require.NoError(t, err)
	require.Contains(t, string(packages), "tusd/v2/pkg/handler")
	require.NotContains(t, string(packages), "github.com/aws/")
}
