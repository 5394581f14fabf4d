package redislockui_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestRowsSayWhatASearchHasMatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		for i := range 7 {
			_, err := process(t, locks, fmt.Sprint("worker.", i)).Semaphore("exports", 7).Acquire(t.Context(), 1, time.Hour)
			require.NoError(t, err)
		}
		hold(t, locks.LockManager, strings.Repeat("a", 300)+":Needle:"+strings.Repeat("z", 300))
		hold(t, locks.LockManager, "backup", redislock.WithNote(map[string]string{"by": "redislock run", "grace": "1.5s", "run": "x.y"}))
		time.Sleep(5 * time.Second) // until the holders have written their notes
		for search, want := range map[string]string{
			"worker.3":      `"matched":\["worker\.3 [^"]*"\]`,
			"worker.":       `"matched":\[("worker\.\d [^"]*",){5}"and 2 more"\]`,
			"needle":        `"matched":\["…aaaaa:Needle:zzzzz…"\]`,
			"redislock+run": `"matched":\["by=redislock run"\]`,
			"x.":            `"matched":\["run=x\.y"\]`,
			"1.5s":          `"matched":\["grace=1\.5s"\]`,
			"backup+1.5":    `"locks":3,.*"found":0,`,
		} {
			require.Regexp(t, want, request(t, page, "GET", "/events?search="+search).Body.String(), search)
		}
	})
}
