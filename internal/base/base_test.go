package base

import (
	"math/rand/v2"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

func TestIDDoesNotDependOnTheSourceOfUUID(t *testing.T) {
	defer uuid.SetRand(nil)
	var managers [2]Base
	for i := range managers {
		uuid.SetRand(rand.NewChaCha8([32]byte{}))
		require.NoError(t, managers[i].Init(nil))
	}
	require.NotEqual(t, managers[0].ID, managers[1].ID)
}
